"""The one place where the core, `aio` and `blocking` import the optional parts, by need.

`by_need.search` imports the module with that name in `_MODULES`. A node with a store or
entities imports `parts` at its start, and then calls `load_ahead`. Any other node imports a
module only for a feed, or for a method or a command of an optional part.
"""

from __future__ import annotations

import sys
from importlib import import_module
from typing import TYPE_CHECKING, Final

_MODULES: Final = {
    "aio_locks": "aio.locks",
    "aio_store": "aio.store",
    "blocking_locks": "blocking.locks",
    "blocking_store": "blocking.store",
    "claims": "locks.claim_registry",
    "commands": "composition.commands.dispatch",
    "deletion": "inspection.deletion",
    "dialect": "store.dialect",
    "feeds": "feeds.subscriber_connection",
    "groups": "inspection.tasks.groups",
    "jobs": "locks.jobs.registry",
    "location": "store.location",
    "log_read": "inspection.logs.read",
    "once_ids": "durable.once_ids",
    "parts": "composition.parts",
    "post_insert": "transactions.post_insert",
    "query": "inspection.query",
    "receiver": "inspection.receiver",
    "results": "inspection.tasks.results",
    "search": "inspection.search",
    "step_try": "sagas.steps.step_try",
    "store": "store.store",
    "terms": "locks.terms",
    "thread_work": "sagas.limits.thread_work",
    "timers": "aio.tasks",
}

_LOADED_WITH: Final = {"durable": "entities", "sagas": "entities"}
"""`ExactlyOnce` needs these two packages on a node without a durable kind, too."""


def load(name: str) -> object:
    """Import a module, unless that has happened, and return it."""
    if name not in _MODULES:
        raise AttributeError(name)
    module = globals()[name] = import_module(f"clusterkit.{_MODULES[name]}")
    return module


def load_ahead() -> None:
    """Import each module whose package the process uses, before its node is busy."""
    for name, path in _MODULES.items():
        package = path.partition(".")[0]
        if f"clusterkit.{_LOADED_WITH.get(package, package)}" in sys.modules:
            load(name)


def offer_modules(package: str) -> None:
    """Let a package load these modules as its attributes, as in `aio.store.AioTable`."""

    def find(name: str) -> object:
        if (key := f"{package.partition('.')[2]}_{name}") in _MODULES:
            return load(key)
        raise AttributeError(f"module {package!r} has no attribute {name!r}")

    vars(sys.modules[package])["__getattr__"] = find


# These names are for other modules; pyproject.toml tells that to ruff and mypy.
if TYPE_CHECKING:
    from clusterkit.aio import locks as aio_locks, store as aio_store, tasks as timers
    from clusterkit.blocking import locks as blocking_locks, store as blocking_store
    from clusterkit.composition import parts
    from clusterkit.composition.commands import dispatch as commands
    from clusterkit.durable import once_ids
    from clusterkit.feeds import subscriber_connection as feeds
    from clusterkit.inspection import deletion, query, receiver, search
    from clusterkit.inspection.logs import read as log_read
    from clusterkit.inspection.tasks import groups, results
    from clusterkit.locks import claim_registry as claims, terms
    from clusterkit.locks.jobs import registry as jobs
    from clusterkit.sagas.limits import thread_work
    from clusterkit.sagas.steps import step_try
    from clusterkit.store import dialect, location, store
    from clusterkit.transactions import post_insert
else:
    __getattr__ = load
