"""The second run of a test really has its actors on asyncio, and the first on trio."""

from __future__ import annotations

import asyncio

import trio

from clusterkit import Entity, GenServer, Supervisor, aio, call
from tests.fronts.kinds import plugin
from tests.unit.nodes import alone, virtual
from tests.unit.servers import Sink


def is_twin(request):
    return request.node.parent.name == plugin.NAME


def test_the_base_classes_change_here_and_in_shared_modules(request):
    assert (GenServer is aio.GenServer) == is_twin(request)
    assert (Entity is aio.Entity) == is_twin(request)
    assert (Supervisor is aio.Supervisor) == is_twin(request)
    assert issubclass(Sink, aio.GenServer) == is_twin(request)


@virtual
async def test_a_handler_is_a_task_of_its_kind_and_sleeps_in_virtual_time(request):
    class Looking(GenServer):
        @call
        async def look(self):
            await trio.sleep(3)
            if is_twin(request):
                return isinstance(asyncio.current_task(), asyncio.Task)
            return trio.lowlevel.in_trio_task()

    async with alone(actors={"x": Looking}) as node:
        began = trio.current_time()
        assert await node.call("x", "look")
        assert 3 <= trio.current_time() - began < 3.01


def test_each_pattern_finds_a_file():
    for pattern in plugin.IN_EVERY_RUN + plugin.IN_THE_LONG_RUN:
        assert list(plugin.TESTS.glob(pattern)), pattern
