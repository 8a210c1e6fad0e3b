"""A middleware's crash is a crash, also if a stored answer holds it as a rejection."""

from __future__ import annotations

import pytest

from clusterkit import Middleware, Rejected, call
from clusterkit.errors import RemoteFault
from clusterkit.testing import simulated
from tests.promises import Promise

from .tills import STORE, Till

once = simulated(seeds=[0])


def old_crash():
    """Return the rejection as which a stored answer may hold a middleware's crash."""
    error = Rejected("middleware failed: OSError: away")
    error.code = "middleware_failed"
    return error


class Flaky(Middleware):
    """Crashes once, with the name of an error that callers repeat."""

    crashes = 1

    def incoming(self, message):
        if message.event == "add" and self.crashes:
            self.crashes -= 1
            raise type("DecodeError", (Exception,), {})("bad token")


@Promise("failed-call-changes-nothing")
@once
async def test_the_caller_gets_a_fault_and_the_key_stays_free(sim):
    a = await sim.start(
        "a", entities=[Till], store=STORE, middleware=[flaky := Flaky()]
    )
    keyed = a.entity(Till, "ann").idempotent("one")
    with pytest.raises(RemoteFault, match="MiddlewareFailed: DecodeError: bad token"):
        await keyed.call(Till.add, 5)
    assert await keyed.call(Till.add, 5) == 5
    flaky.crashes, keyed = 1, a.entity(Till, "bob").idempotent("two")
    with pytest.raises(
        RemoteFault, match="bad token"
    ):  # in a call that its handler makes
        await keyed.call(Till.ask, "ann")
    assert await keyed.call(Till.ask, "ann") == 5


@Promise("old-data-opens")
@once
async def test_a_crash_that_an_earlier_release_has_stored_is_a_fault(sim):
    errors = [old_crash()]

    class Old(Till, kind="till"):
        @call
        def earn(self) -> None:
            if errors:
                raise errors.pop()

    a = await sim.start("a", entities=[Old], store=STORE)
    for _ in "12":
        with pytest.raises(RemoteFault, match="away"):
            await a.entity(Old, "ann").idempotent("one").call(Old.earn)
