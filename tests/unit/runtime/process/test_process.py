"""Crashes and restarts of an actor, and `terminate`."""

from __future__ import annotations

from contextlib import suppress

import pytest
import trio

from clusterkit import GenServer, call, cast
from clusterkit.errors import (
    ActorDown,
    ConfigError,
    NoSuchActor,
    RemoteFault,
)
from clusterkit.events import ActorGaveUp, ActorRestarted
from tests.promises import Promise
from tests.unit.nodes import alone, hearing, pair, statistics_of, virtual
from tests.unit.servers import Fragile, Lives, crashed
from tests.waiting import until


class Transient(Fragile):
    restart = "transient"


class Temporary(Fragile):
    restart = "temporary"


@virtual
async def test_a_crash_restarts_the_actor_with_a_new_instance():
    async with pair(actors={"x": Fragile}) as (a, b):
        assert await a.call("x@b", "add", 5) == 5
        async with hearing(b, ActorRestarted) as heard:
            with pytest.raises(RemoteFault):
                await a.call("x@b", "crash")
            assert await a.call("x@b", "add") == 1
        assert heard == [ActorRestarted("x", "ValueError: broken")]
        assert statistics_of(b, "x").restarts == 1


@virtual
async def test_a_restart_passes_the_same_arguments_again():
    async with alone() as node:
        ref = await node.start("x", Fragile, 41)
        await crashed(ref)
        assert await ref.call(Fragile.add) == 42


@Promise("call-ends-in-time")
@virtual
async def test_calls_queued_behind_a_crash_get_actor_down():
    async with pair(actors={"x": Fragile}) as (a, _):
        errors = []

        async def ask(event):
            try:
                await a.call("x@b", event)
            except Exception as error:
                errors.append((event, type(error)))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(a.call, "x@b", "sleep", 1)
            await trio.testing.wait_all_tasks_blocked()
            for event in ("crash", "add", "add"):
                nursery.start_soon(ask, event)
                await trio.testing.wait_all_tasks_blocked()
        assert sorted(errors, key=str) == [
            ("add", ActorDown),
            ("add", ActorDown),
            ("crash", RemoteFault),
        ]


@virtual
async def test_an_actor_that_crashes_too_often_is_given_up():
    async with alone() as node:
        ref = await node.start("x", Fragile)
        async with hearing(node, ActorGaveUp) as heard:
            await crashed(ref, 4)
            await until(lambda: statistics_of(node, "x") is None)
        assert heard == [ActorGaveUp("x", "ValueError: broken")]
        with pytest.raises(NoSuchActor):
            await ref.call(Fragile.add)
        await node.start("x", Fragile)


@virtual
async def test_an_actor_that_crashes_now_and_then_is_always_restarted():
    async with alone() as node:
        ref = await node.start("x", Fragile)
        for _ in range(20):
            await crashed(ref)
            await trio.sleep(2)
        assert await ref.call(Fragile.add) == 1


@virtual
async def test_the_intensity_is_a_class_attribute():
    class Delicate(Fragile):
        intensity = (0, 5.0)

    async with alone() as node:
        ref = await node.start("x", Delicate)
        await crashed(ref)
        await until(lambda: statistics_of(node, "x") is None)


@virtual
async def test_a_permanent_actor_restarts_after_exit():
    async with alone() as node:
        ref = await node.start("x", Fragile)
        await ref.call(Fragile.add, 7)
        async with hearing(node, ActorRestarted) as heard:
            await ref.call(Fragile.leave)
            assert await ref.call(Fragile.add) == 1
        assert heard == [ActorRestarted("x", "normal")]


@virtual
async def test_a_permanent_actor_that_exits_too_often_is_given_up():
    class Leaving(GenServer):
        async def init(self):
            self.exit()

    async with alone() as node:
        async with hearing(node, ActorGaveUp) as heard:
            await node.start("x", Leaving)
            await until(lambda: statistics_of(node, "x") is None)
        assert heard == [ActorGaveUp("x", "normal")]


@virtual
async def test_a_transient_actor_is_restarted_after_a_crash_only():
    async with alone() as node:
        ref = await node.start("x", Transient)
        await crashed(ref)
        assert await ref.call(Transient.add) == 1
        async with hearing(node, ActorGaveUp) as heard:
            await ref.call(Transient.leave)
            await until(lambda: statistics_of(node, "x") is None)
        assert heard == []


@virtual
async def test_a_temporary_actor_is_never_restarted():
    async with alone() as node:
        for end in (Temporary.crash, Temporary.leave):
            ref = await node.start("x", Temporary)
            with (
                pytest.raises(RemoteFault)
                if end is Temporary.crash
                else trio.move_on_after(1)
            ):
                await ref.call(end)
            await until(lambda: statistics_of(node, "x") is None)


@virtual
async def test_a_crash_of_a_temporary_actor_publishes_actor_gave_up():
    async with alone() as node:
        ref = await node.start("x", Temporary)
        async with hearing(node, ActorGaveUp, ActorRestarted) as heard:
            await crashed(ref)
            await until(lambda: statistics_of(node, "x") is None)
        assert heard == [ActorGaveUp("x", "ValueError: broken")]


@virtual
async def test_an_actor_started_from_an_instance_is_never_restarted():
    server = GenServer()

    @server.on_call("crash")
    async def crash():
        raise ValueError

    async with alone() as node:
        await node.start("x", server)
        with pytest.raises(RemoteFault):
            await node.call("x", "crash")
        await until(lambda: statistics_of(node, "x") is None)


@pytest.mark.parametrize(
    "setting",
    [
        {"restart": "always"},
        {"restart": ["permanent"]},
        {"mailbox": 0},
        {"mailbox": "many"},
        {"mailbox": 2.5},
        {"mailbox": None},
        {"intensity": 3},
        {"intensity": None},
        {"intensity": (3,)},
        {"intensity": (3, 5.0, 0)},
        {"intensity": (3, 5.0, float("inf"))},
        {"intensity": (3, 5.0, 1, 1)},
        {"intensity": (-1, 5.0)},
        {"intensity": (2.5, 5.0)},
        {"intensity": (3, 0)},
        {"intensity": (3, float("nan"))},
        {"intensity": ("3", "5")},
        {"intensity": "35"},
    ],
    ids=str,
)
def test_an_invalid_class_attribute_is_refused_when_the_class_is_created(setting):
    (name,) = setting
    with pytest.raises(ConfigError, match=rf"Wrong\.{name}"):
        type("Wrong", (GenServer,), setting)


@pytest.mark.parametrize("name", ["restart", "mailbox", "mailbox_policy", "intensity"])
@virtual
async def test_an_invalid_attribute_of_an_instance_is_refused_by_start(name):
    class Careless(GenServer):
        def __init__(self):
            setattr(self, name, -3)

    async with alone() as node:
        with pytest.raises(ConfigError, match=f"{name} must be"):
            await node.start("x", Careless)


@pytest.mark.parametrize("keyword", ["name", "server", "reserved", "siblings", "args"])
@virtual
async def test_start_passes_every_keyword_to_the_class(keyword):
    received = {}

    class Seats(GenServer):
        def __init__(self, **kwargs):
            received.update(kwargs)

    async with alone() as node:
        await node.start("seats", Seats, **{keyword: 3})
    assert received == {keyword: 3}


@virtual
async def test_terminate_gets_the_reason():
    for how, reason in (("stop", "shutdown"), ("crash", "KeyError")):
        log = []
        async with alone() as node:
            ref = await node.start("x", Lives, log)
            if how == "stop":
                await node.stop("x")
            else:
                with pytest.raises(RemoteFault):
                    await ref.call(Lives.crash)
                await ref.call(Lives.ping)
            assert log[2] == f"terminate {reason}"


@Promise("terminate-in-time")
@virtual
async def test_leaving_the_block_terminates_every_actor():
    log = []
    async with alone() as node:
        await node.start("x", Lives, log)
    assert log == ["__init__", "init", "terminate shutdown"]


@virtual
async def test_actors_stop_in_the_reverse_order_of_their_start():
    order = []

    class Ending(GenServer):
        async def terminate(self, reason):
            order.append(self.name)

    async with alone() as node:
        for name in "abc":
            await node.start(name, Ending)
    assert order == ["c", "b", "a"]


@virtual
async def test_a_crash_in_terminate_does_not_prevent_a_restart_or_a_stop():
    log = []
    async with alone() as node:
        ref = await node.start("x", Lives, log, failing=["terminate"])
        with pytest.raises(RemoteFault):
            await ref.call(Lives.crash)
        assert await ref.call(Lives.ping) == "pong"
        await node.stop("x")
        assert statistics_of(node, "x") is None


@virtual
async def test_a_failing_init_is_tried_again_as_often_as_the_intensity_allows():
    log = []
    failing = []
    async with alone() as node:
        ref = await node.start("x", Lives, log, failing=failing)
        failing.append("init")
        async with hearing(node, ActorGaveUp) as heard:
            with pytest.raises(RemoteFault):
                await ref.call(Lives.crash)
            await until(lambda: statistics_of(node, "x") is None)
        assert heard == [ActorGaveUp("x", "ValueError: no init")]
    assert log.count("init") == 1 + 3


@virtual
async def test_a_constructor_that_fails_once_is_tried_again():
    built = []

    class Moody(Fragile):
        def __init__(self):
            built.append(len(built))
            if len(built) == 2:
                raise OSError("not now")
            super().__init__()

    async with alone() as node:
        ref = await node.start("x", Moody)
        await crashed(ref)
        assert await ref.call(Moody.add) == 1
        assert len(built) == 3


@virtual
async def test_a_constructor_that_keeps_failing_gives_the_actor_up():
    built = []

    class Once(Fragile):
        def __init__(self):
            built.append(1)
            if len(built) > 1:
                raise OSError("never again")
            super().__init__()

    async with alone() as node:
        ref = await node.start("x", Once)
        async with hearing(node, ActorGaveUp) as heard:
            await crashed(ref)
            await until(lambda: statistics_of(node, "x") is None)
        assert heard == [ActorGaveUp("x", "OSError: never again")]


@virtual
async def test_actors_of_create_cluster_run_before_the_node_accepts_connections():
    class Early(GenServer):
        async def init(self):
            await trio.sleep(2)

        @call
        async def ping(self):
            return "pong"

    async with pair(actors={"early": Early}) as (a, _):
        assert await a.call("early@b", "ping") == "pong"


class Archive(GenServer):
    """Keeps its notes beyond a restart, and takes a second to end."""

    restart = "permanent"

    def __init__(self, notes):
        self.notes = notes

    async def terminate(self, reason):
        await trio.sleep(1)

    @call
    async def crash(self):
        raise ValueError

    @call(concurrent=True)
    async def crash_beside(self):
        raise ValueError

    @call
    async def leave(self):
        self.exit()

    @cast
    async def note(self, note):
        self.notes.append(note)

    @call
    async def read(self):
        return self.notes


@Promise("cast-is-handled")
@pytest.mark.parametrize("event", ["crash", "crash_beside", "leave"])
@virtual
async def test_what_is_sent_after_the_end_of_a_run_is_for_the_next(event):
    async with pair() as (a, b):
        await b.start("x", Archive, [])
        for node, name in ((a, "x@b"), (b, "x")):
            with suppress(RemoteFault):
                await node.call(name, event)
            await node.cast(name, "note", node.name)
            assert node.name in await node.call(name, "read")
        assert await b.call("x", "read") == ["a", "b"]
        assert statistics_of(b, "x").restarts == 2
        assert statistics_of(b, "x").dropped == 0


@Promise("cast-is-handled")
@virtual
async def test_what_is_sent_after_a_crash_survives_a_failed_init():
    class Stumbling(Archive):
        lives = 0

        async def init(self):
            Stumbling.lives += 1
            if Stumbling.lives == 2:
                raise ValueError

    async with alone() as node:
        await node.start("x", Stumbling, [])
        with pytest.raises(RemoteFault):
            await node.call("x", "crash")
        await node.cast("x", "note", 1)
        assert await node.call("x", "read") == [1]
        assert Stumbling.lives == 3


@virtual
async def test_what_is_sent_after_the_last_crash_fails_with_the_actor():
    class Last(Archive):
        restart = "temporary"

    async with alone() as node:
        await node.start("x", Last, notes := [])
        with pytest.raises(RemoteFault):
            await node.call("x", "crash")
        await node.cast("x", "note", 1)
        with pytest.raises(ActorDown, match="ValueError"):
            await node.call("x", "read")
        assert statistics_of(node, "x") is None
        assert notes == []
        assert node.statistics().dropped["actor_ended"] == 1


@virtual
async def test_timers_of_a_crashed_run_do_not_reach_the_next():
    told = []

    class Timed(Archive):
        async def init(self):
            if not told:
                told.append("begun")
                self.send_after(0.5, "late")

        async def handle_info(self, message):
            told.append(message)

    async with alone() as node:
        await node.start("x", Timed, [])
        with pytest.raises(RemoteFault):
            await node.call("x", "crash")
        assert await node.call("x", "read") == []
        await trio.sleep(5)
        assert told == ["begun"]


@virtual
async def test_a_node_without_one_of_its_actors_is_not_ready():
    async with alone(actors={"x": Fragile}) as node:
        await node.start("y", Fragile)
        for name in "xy":
            for _ in range(4):
                await crashed(node.ref(Fragile, name))
            await until(lambda n=name: statistics_of(node, n) is None)
        assert node.missing_actors == ["x"]
        assert not node.is_ready
        await node.start("x", Fragile)
        assert node.is_ready
