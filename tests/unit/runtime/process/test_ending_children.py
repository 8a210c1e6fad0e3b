"""Supervisors and children that hang, crash or stop while others end or begin."""

from __future__ import annotations

import trio

from clusterkit import GenServer, Supervisor, cast
from clusterkit.errors import ActorDown
from tests.promises import Promise
from tests.unit.nodes import alone, virtual
from tests.waiting import until

BRIEF = {"drain_timeout": 10.0}


class Child(GenServer):
    def __init__(self, log=()):
        self.log = log

    async def init(self):
        self.log.append(f"+{self.name}")

    @cast
    async def crash(self):
        raise ValueError("no")

    @cast
    async def hang(self):
        self.log.append(f"{self.name} hangs")
        await trio.sleep_forever()

    async def terminate(self, reason):
        self.log.append(f"-{self.name}")


class Family(Supervisor):
    strategy = "rest_for_one"

    def __init__(self, log, **children):
        self.log = log
        self.children = children

    async def init(self):
        for name, (server, *args) in self.children.items():
            await self.start_child(name, server, self.log, *args)
        self.log.append(f"+{self.name}")

    @cast
    async def crash(self):
        raise KeyError("no")

    @cast
    async def add(self, name, server):
        await self._add(name, server)

    @cast(concurrent=True)
    async def add_meanwhile(self, name, server):
        await self._add(name, server)

    async def _add(self, name, server):
        try:
            await self.start_child(name, server, self.log)
        except ActorDown as error:
            self.log.append(str(error))

    async def terminate(self, reason):
        self.log.append(f"-{self.name}")


class Nested(Family):
    """A supervisor with one child, `leaf`."""

    def __init__(self, log):
        super().__init__(log, leaf=(Child,))


@virtual
async def test_a_supervisor_that_is_stopping_is_cut_when_its_own_supervisor_crashes():
    log = []
    async with alone(config=BRIEF) as node, trio.open_nursery() as nursery:
        await node.start("top", lambda: Family(log, mid=(Nested,)))
        await node.cast("leaf", "hang")
        assert await until(lambda: "leaf hangs" in log)
        nursery.start_soon(node.stop, "mid")
        await trio.sleep(0.1)
        log.clear()
        await node.cast("top", "crash")
        assert await until(lambda: log[-1:] == ["+top"])
        assert log == ["-leaf", "-mid", "-top", "+leaf", "+mid", "+top"]


@virtual
async def test_a_child_that_hangs_from_its_first_message_is_cut():
    class Top(Family):
        intensity = (99, 1.0)

        @cast
        async def crash(self):
            await self.start_child("late", Plain)
            self.node.cast_nowait("late", "hang")
            raise KeyError("no")

    class Plain(GenServer):
        @cast
        async def hang(self):
            await trio.sleep_forever()

    log = []
    async with alone(config=BRIEF) as node:
        await node.start("top", Top, log)
        for _ in range(10):  # the order of tasks is random
            log.clear()
            await node.cast("top", "crash")
            assert await until(lambda: log == ["-top", "+top"])


@Promise("supervisor-order")
@virtual
async def test_a_handler_that_crashes_when_it_is_cut_leaves_no_children_behind():
    class Mid(Nested):
        @cast
        async def hang(self):
            self.log.clear()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.fail_when_cancelled)
                await trio.sleep_forever()

        async def fail_when_cancelled(self):
            try:
                await trio.sleep_forever()
            finally:
                raise OSError("cannot clean up")

    log = []
    async with alone(config=BRIEF) as node:
        await node.start("top", lambda: Family(log, a=(Child,), mid=(Mid,)))
        await node.cast("mid", "hang")
        assert await until(lambda: not log)
        await node.cast("a", "crash")
        assert await until(lambda: log[-1:] == ["+mid"])
        assert log == ["-a", "-leaf", "-mid", "+a", "+leaf", "+mid"]


@Promise("supervisor-order")
@virtual
async def test_a_child_that_hangs_leaves_time_for_the_end_of_its_supervisor():
    class Slow(Child):
        async def terminate(self, reason):
            await trio.sleep_forever()

    class Mid(Family):
        async def terminate(self, reason):
            await trio.sleep(0.1)
            await super().terminate(reason)

    log = []
    async with alone(config=BRIEF) as node:
        mid = (lambda log: Mid(log, leaf=(Slow,)),)
        await node.start("top", lambda: Family(log, a=(Child,), mid=mid))
        log.clear()
        await node.cast("a", "crash")
        assert await until(lambda: log[-1:] == ["+mid"])
        assert log == ["-a", "-mid", "+a", "+leaf", "+mid"]


@virtual
async def test_younger_children_do_not_wait_for_one_that_stops_for_good():
    class Slow(Child):
        async def terminate(self, reason):
            self.log.append(f"{self.name} hangs")
            await trio.sleep_forever()

    log = []
    async with alone(config=BRIEF) as node, trio.open_nursery() as nursery:
        children = {"a": (Child,), "b": (Slow,), "c": (Child,)}
        await node.start("top", lambda: Family(log, **children))
        nursery.start_soon(node.stop, "b")
        assert await until(lambda: "b hangs" in log)
        log.clear()
        await node.cast("a", "crash")
        assert await until(lambda: log == ["-a", "-c", "+a", "+c"])
        nursery.cancel_scope.cancel()


@virtual
async def test_a_supervisor_can_stop_while_it_waits_to_start_a_child():
    class Away(Child):
        intensity = (0, 1.0, 1000.0)
        runs = 0

        async def init(self):
            Away.runs += 1
            if Away.runs > 1:
                raise OSError("away")

    log = []
    async with alone() as node:
        await node.start("top", lambda: Family(log, a=(Away,)))
        await node.cast("a", "crash")
        await trio.sleep(200)
        log.clear()
        await node.cast("top", "add", "b", Child)
        await trio.sleep(0.1)
        with trio.fail_after(1):
            await node.stop("top")
        assert log == [
            "the supervisor is ending, so it starts no more children",
            "-top",
        ]


@virtual
async def test_a_child_that_is_cut_in_its_first_init_has_not_started():
    class Slow(Child):
        async def init(self):
            await trio.sleep(60)

    log = []
    async with alone(config=BRIEF) as node:
        await node.start("top", lambda: Family(log, a=(Child,)))
        await node.cast("top", "add_meanwhile", "slow", Slow)
        await trio.sleep(0.1)
        log.clear()
        await node.cast("a", "crash")
        assert await until(lambda: len(log) == 3)
        assert sorted(log) == [
            "+a",
            "-a",
            "slow had to end before its init had returned; start it again",
        ]


@virtual
async def test_a_child_started_from_an_instance_is_not_lost_when_others_restart():
    class Top(Family):
        async def init(self):
            await self.start_child("a", Child, self.log)
            await self.start_child("b", Child(self.log))

    log = []
    async with alone() as node:
        await node.start("top", Top, log)
        log.clear()
        await node.cast("a", "crash")
        assert await until(lambda: log[-1:] == ["+b"])
        assert log == ["-a", "-b", "-top", "+a", "+b"]
