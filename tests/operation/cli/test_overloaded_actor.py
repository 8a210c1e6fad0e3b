"""What `cluster-cli call` says if an overloaded actor refuses it."""

from __future__ import annotations

from contextlib import suppress

import pytest
import trio

from clusterkit import GenServer, call
from clusterkit.errors import CallTimeout


class Slow(GenServer):
    @call
    async def work(self):
        await trio.sleep(0.05)


@pytest.mark.usefixtures("time_to_connect")
async def test_a_refused_call_is_not_said_to_take_effect(foo, at_foo):
    ref = (await foo.start("slow", Slow)).within(0.5)

    async def one():
        with suppress(CallTimeout):
            await ref.call(Slow.work)

    async def overload():
        while True:
            nursery.start_soon(one)
            await trio.sleep(0.01)

    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(overload)
            message = ""
            while "overloaded" not in message:
                ran = await at_foo("--timeout", "0.5", "call", "slow", "work")
                message = ran.json.get("error", {}).get("message", "")
            nursery.cancel_scope.cancel()
    assert ran.status == CallTimeout.exit_status
    assert "not run" in message
    assert "may still take effect" not in message
