"""Errors when a node cannot start, or when its shutdown is interrupted."""

from __future__ import annotations

from random import Random

import pytest
import trio

from clusterkit import GenServer
from clusterkit.testing import MemoryNetwork
from tests.unit.nodes import alone, on_network, virtual


class Broken(GenServer):
    async def init(self):
        raise RuntimeError("boom")


@virtual
async def test_a_note_names_the_actor_that_failed_to_start():
    with pytest.raises(RuntimeError, match="boom") as caught:
        async with alone(actors={"good": GenServer, "bad": Broken}):
            pass
    assert caught.value.__notes__ == ["actor 'bad' could not be started"]


@virtual
async def test_a_failed_start_is_raised_and_not_logged_as_a_crash(caplog):
    async with alone() as node:
        with pytest.raises(RuntimeError, match="boom"):
            await node.start("bad", Broken)
    assert "actor_crashed" not in caplog.text


@virtual
async def test_the_error_names_an_address_in_use():
    network = MemoryNetwork(Random(0))
    async with on_network(network, "a"):
        with pytest.raises(OSError, match="in use") as caught:
            async with on_network(network, "a", name_="b"):
                pass
    assert caught.value.filename == "a:7022"
    assert "a:7022" in str(caught.value)


@pytest.mark.parametrize("error", [KeyboardInterrupt, RuntimeError])
@virtual
async def test_an_interrupted_shutdown_still_closes_the_kernel(error):
    async def interrupted(_timeout):
        raise error

    with pytest.raises(error):
        async with alone() as node:
            node._shut_down = interrupted
    assert node.kernel.ended


@virtual
async def test_a_start_that_is_cancelled_at_any_step_ends():
    async def cancel_after(steps, scope):
        for _ in range(steps):
            await trio.lowlevel.checkpoint()
        scope.cancel()

    steps, started = 0, False
    while not started:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cancel_after, steps, nursery.cancel_scope)
            async with alone():
                started = trio.current_effective_deadline() > trio.current_time()
            nursery.cancel_scope.cancel()
        steps += 1
    assert steps > 5
