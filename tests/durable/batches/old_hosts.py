"""Simulated hosts whose limits are those of 0.6.0.

The broker, the poller, the rule and all SQL of limits are that release's code, from git. The
rest of such a host is the checkout, but does not announce that it heeds pauses. So unlike a
real one, it answers a client's `resume_limit` and `limit_usage`.
"""

import re
import sys
from contextlib import contextmanager
from functools import cache
from types import ModuleType

import pytest

from clusterkit.cluster.services.host_directory import PAUSES, HostDirectory
from clusterkit.sagas.limits import broker
from tests.store.fixtures import RELEASE_WITHOUT_NAMES, unpacked

PACKAGE = "limits_of_0_6_0"
MODULES = {
    "store": ("rows", "ledger", "rule", "statements", "transaction", "usage"),
    "sagas": ("slot", "offers", "poller", "broker"),
}
"""Each imports only those before it."""


@cache
def _old_broker():
    top = unpacked(RELEASE_WITHOUT_NAMES) / "clusterkit"
    sys.modules[PACKAGE] = ModuleType(PACKAGE)
    for folder, names in MODULES.items():
        for name in names:
            path = top / folder / "limits" / f"{name}.py"
            source = re.sub(
                r"clusterkit\.(store|sagas)\.limits", PACKAGE, path.read_text()
            )
            module = sys.modules[f"{PACKAGE}.{name}"] = ModuleType(f"{PACKAGE}.{name}")
            exec(compile(source, path, "exec"), vars(module))

    class OldBroker(module.Broker):
        def ask(self, *args, priority, **options):
            return super().ask(*args, **options)

        def withdraw(self, waiter, *, is_stuck=False):
            super().withdraw(waiter)

    return OldBroker


@contextmanager
def running_0_6_0(names):
    """Make each host an old one that starts while its name is in the set `names`."""
    init, announce = broker.Broker.__init__, HostDirectory.announce_durable

    def init_broker(self, host, *args):
        if host.runtime.name in names:
            self.__class__ = _old_broker()
            self.__init__(host, *args)
        else:
            init(self, host, *args)

    def announce_durable(self, *args):
        announce(self, *args)
        if self._runtime.name in names:
            self._announcements.withdraw(PAUSES)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(broker.Broker, "__init__", init_broker)
        patch.setattr(HostDirectory, "announce_durable", announce_durable)
        yield
