"""Start, stop, pause and resume of actors, and their names."""

from __future__ import annotations

from dataclasses import dataclass

import pytest
import trio

from clusterkit import GenServer, call, cast
from clusterkit.errors import (
    ActorDown,
    ConfigError,
    NameTaken,
    NoSuchActor,
)
from tests.promises import Promise
from tests.unit.nodes import alone, statistics_of, virtual
from tests.unit.servers import Fragile, Lives
from tests.waiting import until


@virtual
async def test_start_returns_when_init_has():
    class SlowToStart(GenServer):
        ready = False

        async def init(self):
            await trio.sleep(3)
            SlowToStart.ready = True

    async with alone() as node:
        await node.start("x", SlowToStart)
        assert SlowToStart.ready


@virtual
async def test_start_passes_its_arguments_to_the_constructor():
    class Taking(GenServer):
        def __init__(self, a, *, b):
            self.both = [a, b]

        @call
        async def read(self):
            return self.both

    async with alone() as node:
        ref = await node.start("x", Taking, 1, b=2)
        assert await ref.call(Taking.read) == [1, 2]


@virtual
async def test_start_raises_an_error_of_init_and_frees_the_name():
    async with alone() as node:
        with pytest.raises(ValueError, match="no init"):
            await node.start("x", Lives, [], failing=["init"])
        await node.start("x", Lives, [])


@virtual
async def test_start_raises_an_error_of_the_constructor():
    class Failing(GenServer):
        def __init__(self):
            raise KeyError("never")

    async with alone() as node:
        with pytest.raises(KeyError):
            await node.start("x", Failing)
        await node.start("x", Fragile)


@virtual
async def test_an_actor_whose_first_init_fails_is_not_restarted():
    log = []
    async with alone() as node:
        with pytest.raises(ValueError, match="no init"):
            await node.start("x", Lives, log, failing=["init"])
    assert log == ["__init__", "init"]


@virtual
async def test_a_start_cancelled_during_init_stops_the_actor():
    class Endless(GenServer):
        async def init(self):
            await trio.sleep_forever()

    async with alone() as node:
        with trio.move_on_after(1):
            await node.start("x", Endless)
        await trio.testing.wait_all_tasks_blocked()
        await node.start("x", Fragile)


@virtual
async def test_an_actor_whose_start_was_cancelled_is_not_restarted():
    log = []

    class Stubborn(Lives):
        async def init(self):
            with trio.CancelScope(shield=True):
                await trio.sleep(5)

    async with alone() as node:
        with trio.move_on_after(1):
            await node.start("x", Stubborn, log)
        await trio.sleep(10)
        assert statistics_of(node, "x") is None
    assert log == ["__init__", "terminate shutdown"]


@Promise("cast-is-handled")
@virtual
async def test_messages_that_arrive_during_init_are_handled_after_it():
    class Slow(GenServer):
        async def init(self):
            await trio.sleep(1)
            self.log = ["init"]

        @cast
        async def note(self):
            self.log.append("note")

        @call
        async def read(self):
            return self.log

    async with alone() as node, trio.open_nursery() as nursery:
        nursery.start_soon(node.start, "x", Slow)
        await trio.sleep(0.5)
        await node.cast("x", "note")
        assert await node.call("x", "read") == ["init", "note"]


@virtual
async def test_two_actors_cannot_have_the_same_name():
    async with alone() as node:
        await node.start("x", Fragile)
        with pytest.raises(NameTaken):
            await node.start("x", Fragile)
        assert await node.call("x", "add") == 1


@virtual
async def test_start_without_a_name_generates_one():
    async with alone() as node:
        one, two = await node.start(None, Fragile, 10), await node.start(None, Fragile)
        assert one.name != two.name
        assert await one.call(Fragile.add) == 11


@virtual
async def test_a_generated_name_is_one_that_is_free():
    async with alone() as node:
        for i in range(1, 50):
            await node.start(f"actor-{i}", Fragile)
        ref = await node.start(None, Fragile)
        assert await ref.call(Fragile.add) == 1


@pytest.mark.parametrize("name", ["", "_mine", "a b", "x" * 129, "é", 5])
@virtual
async def test_invalid_names_are_refused(name):
    async with alone() as node:
        with pytest.raises(ConfigError):
            await node.start(name, Fragile)


@virtual
async def test_start_refuses_anything_but_a_genserver():
    async with alone() as node:
        with pytest.raises(ConfigError, match="GenServer"):
            await node.start("x", lambda: 5)
        await node.start("x", Fragile)


@virtual
async def test_an_instance_cannot_run_twice():
    server = GenServer()
    async with alone() as node:
        await node.start("x", server)
        with pytest.raises(ConfigError, match="'x'"):
            await node.start("y", server)
        await node.stop("x")
        await node.start("y", server)


@virtual
async def test_stop_frees_the_name_and_start_takes_it_again():
    async with alone() as node:
        for start in (1, 5):
            ref = await node.start("x", Fragile, start)
            assert await ref.call(Fragile.add) == start + 1
            await node.stop("x")
            with pytest.raises(NoSuchActor):
                await ref.call(Fragile.add)


@Promise("cast-is-handled")
@virtual
async def test_stop_lets_the_actor_handle_queued_messages():
    async with alone() as node:
        ref = await node.start("x", Fragile)
        answers = []

        async def ask():
            answers.append(await ref.call(Fragile.add))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(ref.call, Fragile.sleep, 1)
            await trio.testing.wait_all_tasks_blocked()
            for _ in range(3):
                nursery.start_soon(ask)
            await trio.testing.wait_all_tasks_blocked()
            await node.stop("x")
        assert sorted(answers) == [1, 2, 3]


@virtual
async def test_calls_after_stop_get_actor_down():
    async with alone() as node:
        ref = await node.start("x", Fragile)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ref.call, Fragile.sleep, 1)
            await trio.testing.wait_all_tasks_blocked()
            nursery.start_soon(node.stop, "x")
            await trio.testing.wait_all_tasks_blocked()
            with pytest.raises(ActorDown):
                await ref.call(Fragile.add)


@virtual
async def test_two_stops_at_once_both_return():
    async with alone() as node:
        ref = await node.start("x", Fragile)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ref.call, Fragile.sleep, 1)
            await trio.testing.wait_all_tasks_blocked()
            nursery.start_soon(node.stop, "x")
            nursery.start_soon(node.stop, "x")
        assert statistics_of(node, "x") is None


@virtual
async def test_stopping_an_unknown_actor_does_nothing():
    async with alone() as node:
        await node.stop("nobody")


@virtual
async def test_a_handler_may_stop_its_own_actor():
    class StopsItself(GenServer):
        @call
        async def end(self):
            await self.node.stop(self.name)
            return "soon"

    async with alone() as node:
        ref = await node.start("x", StopsItself)
        assert await ref.call(StopsItself.end) == "soon"
        await until(lambda: statistics_of(node, "x") is None)


@virtual
async def test_a_concurrent_handler_may_stop_its_own_actor():
    class StopsItself(GenServer):
        @call(concurrent=True)
        async def end(self):
            await self.node.stop(self.name)

    async with alone() as node:
        ref = await node.start("x", StopsItself)
        await ref.call(StopsItself.end)
        await until(lambda: statistics_of(node, "x") is None)


@virtual
async def test_a_paused_actor_handles_its_messages_after_resume():
    async with alone() as node:
        ref, answers = await node.start("x", Fragile), []

        async def ask():
            answers.append(await ref.call(Fragile.add))

        node.pause("x")
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(ask)
            await trio.sleep(1)
            assert answers == []
            assert statistics_of(node, "x").state == "paused"
            assert statistics_of(node, "x").mailbox == 3
            node.resume("x")
        assert sorted(answers) == [1, 2, 3]


@Promise("cast-is-handled")
@virtual
async def test_resume_twice_handles_each_message_once():
    async with alone() as node:
        ref = await node.start("x", Fragile)
        node.pause("x")
        node.resume("x")
        node.resume("x")
        assert [await ref.call(Fragile.add) for _ in range(3)] == [1, 2, 3]


@virtual
async def test_a_paused_actor_can_be_stopped():
    async with alone() as node:
        await node.start("x", Fragile)
        node.pause("x")
        await node.stop("x")
        assert statistics_of(node, "x") is None


@virtual
async def test_pausing_an_unknown_actor_raises():
    async with alone() as node:
        with pytest.raises(NoSuchActor):
            node.pause("nobody")
        with pytest.raises(NoSuchActor):
            node.resume("nobody")


@virtual
async def test_a_start_cancelled_as_init_returns_stops_the_actor():
    starting, log = trio.CancelScope(), []

    class Quick(Lives):
        async def init(self):
            starting.cancel()

    async with alone() as node:
        with starting:
            await node.start("x", Quick, log)
        assert starting.cancelled_caught
        await until(lambda: statistics_of(node, "x") is None)
    assert log == ["__init__", "terminate shutdown"]


class Handing(GenServer):
    """Passes unknown attributes on, as a wrapper of another object does."""

    def __getattr__(self, name):
        return lambda *args: (name, args)

    @call
    async def read(self):
        return [self.name, self.other(1)]


@dataclass(frozen=True)
class Frozen(GenServer):
    value: int = 5

    @call
    async def read(self):
        return self.value


@virtual
async def test_an_actor_may_define_how_its_attributes_are_read_and_written():
    async with alone() as node:
        for name, server in (("x", Handing), ("y", Handing())):
            await node.start(name, server)
            assert await node.call(name, "read") == [name, ("other", (1,))]
        for name, server in (("v", Frozen), ("w", Frozen(6))):
            await node.start(name, server)
        assert await node.call("v", "read") == 5
        assert await node.call("w", "read") == 6


@virtual
async def test_a_start_that_is_cancelled_at_any_moment_stops_the_actor():
    class Starting(GenServer):
        def __init__(self, steps):
            self.steps = steps

        async def init(self):
            for _ in range(self.steps):
                await trio.lowlevel.checkpoint()

    async with alone() as node:
        for steps in range(4):
            for until_cancelled in range(8):
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(node.start, "x", Starting, steps)
                    for _ in range(until_cancelled):
                        await trio.lowlevel.checkpoint()
                    was_starting = bool(nursery.child_tasks)
                    nursery.cancel_scope.cancel()
                if was_starting:
                    await until(lambda: statistics_of(node, "x") is None, 1)
                await node.stop("x")
