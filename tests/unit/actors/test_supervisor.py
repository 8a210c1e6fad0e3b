"""Supervisors: the order in which children end and begin, and what a crash does."""

from __future__ import annotations

import pytest
import trio

from clusterkit import GenServer, Supervisor, call, cast
from clusterkit.errors import ConfigError, NoSuchActor
from clusterkit.events import ActorGaveUp
from tests.promises import Promise
from tests.unit.nodes import alone, hearing, virtual
from tests.waiting import until


class Child(GenServer):
    def __init__(self, log):
        self.log = log

    async def init(self):
        self.log.append(f"+{self.name}")

    @call
    async def ping(self):
        return "pong"

    @cast
    async def crash(self):
        raise ValueError("no")

    async def terminate(self, reason):
        self.log.append(f"-{self.name}")


class Family(Supervisor):
    def __init__(self, log, names="abc"):
        self.log = log
        self.names = names

    async def init(self):
        for name in self.names:
            await self.start_child(name, Child, self.log)
        self.log.append(f"+{self.name}")

    @call
    async def ping(self):
        return "pong"

    @call
    async def add(self, name):
        await self.start_child(name, Child, self.log)

    @cast
    async def crash(self):
        raise KeyError("no")

    async def terminate(self, reason):
        self.log.append(f"-{self.name} {reason}")


class OneForAll(Family):
    strategy = "one_for_all"


class RestForOne(Family):
    strategy = "rest_for_one"


@Promise("supervisor-order")
@virtual
async def test_children_end_before_their_supervisor_the_latest_first():
    log = []
    async with alone() as node:
        await node.start("top", Family, log)
        assert log == ["+a", "+b", "+c", "+top"]
        log.clear()
        await node.stop("top")
        assert log == ["-c", "-b", "-a", "-top shutdown"]
        with pytest.raises(NoSuchActor):
            await node.call("a", "ping")


@Promise("supervisor-order")
@virtual
async def test_a_node_ends_its_roots_with_their_children():
    log = []
    async with alone() as node:
        await node.start("x", Child, log)
        await node.start("top", Family, log, "ab")
        await node.start("y", Child, log)
        log.clear()
    assert log == ["-y", "-b", "-a", "-top shutdown", "-x"]


@Promise("supervisor-order")
@virtual
@pytest.mark.parametrize(
    ("family", "expected"),
    [
        (Family, ["-b", "+b"]),
        (RestForOne, ["-b", "-c", "+b", "+c"]),
        (OneForAll, ["-b", "-c", "-a", "+a", "+b", "+c"]),
    ],
    ids=lambda value: getattr(value, "strategy", ""),
)
async def test_the_strategy_says_which_children_begin_again(family, expected):
    log = []
    async with alone() as node:
        await node.start("top", family, log)
        log.clear()
        await node.cast("b", "crash")
        await until(lambda: len(log) >= len(expected))
        await trio.sleep(1)
        assert log == expected
        for name in "abc":
            assert await node.call(name, "ping") == "pong"


@Promise("supervisor-order")
@virtual
async def test_a_child_that_is_given_up_makes_its_supervisor_begin_anew():
    log = []
    async with alone() as node, hearing(node, ActorGaveUp) as heard:
        await node.start("top", Family, log, "ab")
        log.clear()
        for _ in range(4):
            await node.cast("b", "crash")
            await trio.sleep(0.1)
        assert log[-6:] == ["-b", "-a", "-top ChildGaveUp", "+a", "+b", "+top"]
        assert await node.call("b", "ping") == "pong"
    assert heard == []  # since it was started again


@Promise("supervisor-keeps-restarting")
@virtual
async def test_a_supervisor_with_pauses_outlasts_a_child_that_fails_for_minutes():
    log, back = [], 0

    class Needy(Child):
        async def init(self):
            if trio.current_time() < back:
                raise OSError("away")

    class Top(Family):
        intensity = (3, 5.0, 30.0)

        async def init(self):
            await self.start_child("a", Needy, self.log)

    async with alone() as node, hearing(node, ActorGaveUp) as heard:
        await node.start("top", Top, log)
        back = trio.current_time() + 200
        await node.cast("a", "crash")
        await trio.sleep(200 + 30)
        assert await node.call("a", "ping") == "pong"
    assert heard == []


@Promise("supervisor-order")
@virtual
async def test_a_crash_of_the_supervisor_ends_its_children_and_begins_them_anew():
    log = []
    async with alone() as node:
        await node.start("top", Family, log, "ab")
        log.clear()
        await node.cast("top", "crash")
        assert await until(lambda: log[-1:] == ["+top"])
        assert log == ["-b", "-a", "-top KeyError", "+a", "+b", "+top"]


@Promise("supervisor-order")
@virtual
async def test_a_failing_init_ends_the_children_that_it_has_started():
    log = []

    class Broken(Family):
        async def init(self):
            await super().init()
            raise OSError("no")

    async with alone() as node:
        with pytest.raises(OSError, match="no"):
            await node.start("top", Broken, log)
        assert log == ["+a", "+b", "+c", "+top", "-c", "-b", "-a"]


@virtual
async def test_a_supervisor_answers_its_children_while_they_end():
    class Polite(Child):
        async def terminate(self, reason):
            self.log.append(await self.node.call("top", "ping"))

    class Top(Family):
        async def init(self):
            await self.start_child("a", Polite, self.log)

    log = []
    async with alone() as node:
        await node.start("top", Top, log)
        await node.stop("top")
        assert log == ["+a", "pong", "-top shutdown"]


@virtual
async def test_a_child_that_hangs_is_cut_when_others_restart():
    class Hanging(Child):
        @cast
        async def hang(self):
            self.log.clear()
            await trio.sleep_forever()

    class Top(RestForOne):
        async def init(self):
            await self.start_child("a", Child, self.log)
            await self.start_child("b", Hanging, self.log)

    log = []
    async with alone(config={"drain_timeout": 10.0}) as node:
        await node.start("top", Top, log)
        await node.cast("b", "hang")
        await until(lambda: not log)
        began = trio.current_time()
        await node.cast("a", "crash")
        await until(lambda: log == ["-a", "-b", "+a", "+b"])
        assert 7.9 < trio.current_time() - began < 10.1


@Promise("supervisor-order")
@virtual
async def test_children_started_by_a_handler_are_the_youngest():
    log = []
    async with alone() as node:
        await node.start("top", OneForAll, log, "ab")
        await node.call("top", "add", "c")
        log.clear()
        await node.cast("a", "crash")
        await until(lambda: len(log) == 6)
        assert log == ["-a", "-c", "-b", "+a", "+b", "+c"]


@virtual
async def test_temporary_children_do_not_begin_again_with_the_others():
    class Once(Child):
        restart = "temporary"

    class Top(OneForAll):
        async def init(self):
            await self.start_child("a", Child, self.log)
            await self.start_child("b", Once, self.log)

    log = []
    async with alone() as node:
        await node.start("top", Top, log)
        log.clear()
        await node.cast("a", "crash")
        await until(lambda: "+a" in log)
        assert log == ["-a", "-b", "+a"]
        with pytest.raises(NoSuchActor):
            await node.call("b", "ping")


def test_an_unknown_strategy_is_refused_when_the_class_is_created():
    with pytest.raises(ConfigError, match="one_for_one"):
        type("Wrong", (Supervisor,), {"strategy": "all"})
