"""What an operator sees during and after a restart."""

import asyncio  # noqa: TID251 - actors of both kinds
from functools import partial

import pytest
import trio

from clusterkit import Entity, GenServer, cast
from clusterkit.errors import CallTimeout, Rejected
from clusterkit.node.overview.overview import overview_of
from clusterkit.node.overview.workload import Workload
from clusterkit.runtime.process.ordered_restart import GRACE
from clusterkit.testing.sim import simulate
from tests.core.actors.test_ordered_restart import FOR_EVER, numbers, worker_on
from tests.sim.rings import form, until

loops = pytest.mark.parametrize("loop", [trio, asyncio], ids=["trio", "asyncio"])


def actions(node):
    return partial(overview_of(node).act, node="b", actor="w", by="ann")


def state(node):
    return node._runtime.local("w").statistics().state


def ages(node):
    return Workload(node._runtime.registry).ages


@loops
@pytest.mark.parametrize("hung", [None, "work", "side"])
def test_a_pause_survives_a_restart(loop, hung):
    seen = []

    async def main(sim):
        a, b = await form(sim, "ab")
        await b.start("w", worker_on(loop, seen))
        if hung:
            await b.cast("w", hung, FOR_EVER)
            await trio.sleep(1)
        act = actions(a)
        await act("pause")
        await b.cast("w", "work", 0, 1)
        assert (await act("restart"))["state"] == "paused"
        await trio.sleep(5)
        assert (seen.count("init"), numbers(seen)) == (2, [])
        await act("resume")
        await until(lambda: numbers(seen) == [1])

    simulate(main)


@pytest.mark.parametrize("seconds", [0.51, 0.62, 0.73, 0.84])
def test_a_crash_during_a_restart_leaves_no_pause(seconds):
    class Crasher(GenServer):
        @cast
        async def crash(self):
            await trio.sleep(seconds)
            raise OSError

    async def main(sim):
        [b] = await form(sim, "b", actors={"w": Crasher})
        await b.cast("w", "crash")
        await trio.sleep(0.1)
        assert (await actions(b)("restart"))["state"] == "running"

    simulate(main)


@loops
def test_each_part_of_a_restart_is_busy_and_has_its_own_age(loop):
    seen = []

    class Slow(worker_on(loop, seen)):
        flush = 4

        async def init(self):
            await loop.sleep(4 * bool(seen))

    async def main(sim):
        a, b = await form(sim, "ab")
        await b.start("w", Slow)
        await b.cast("w", "work", FOR_EVER)
        await trio.sleep(10)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(actions(a), "restart")
            for wait, age in (GRACE / 2, 10 + GRACE / 2), (GRACE / 2 + 2, 2), (4, 2):
                await trio.sleep(wait)
                assert state(b) == "restarting"
                assert ages(b)["w"] == [pytest.approx(age, abs=0.3)]
        assert (state(b), ages(b).get("w")) == ("running", None)

    simulate(main)


def test_the_init_of_an_entity_has_an_age():
    class Late(Entity):
        async def init(self):
            await trio.sleep(5)

        @cast
        def poke(self):
            pass

    async def main(sim):
        [b] = await form(sim, "b", entities={"late": Late})
        await trio.sleep(10)
        await b.cast("late/x", "poke")
        await trio.sleep(3)
        assert ages(b)["late/*"] == [pytest.approx(3, abs=0.3)]

    simulate(main)


@pytest.mark.parametrize(
    ("answer", "error", "text"),
    [
        (None, CallTimeout, "b has not answered within 23 s"),
        ("w has not restarted yet: it waits", CallTimeout, None),
        ("w has stopped instead; see the log", Rejected, None),
    ],
    ids=["silent", "late", "refused"],
)
def test_an_error_does_not_name_the_call_between_the_nodes(
    monkeypatch, answer, error, text
):
    async def without_code(queries, caller, *_):  # as 0.12.0 answers
        if answer:
            origin, refusal = caller.origin, Rejected(answer)
            queries._runtime.inbound_calls.fail(origin, caller._record, refusal)
            origin.flush()

    monkeypatch.setattr("clusterkit.node.overview.queries.Queries._act", without_code)

    async def main(sim):
        a, _ = await form(sim, "ab")
        with pytest.raises(error) as raised:
            await actions(a)("restart")
        assert str(raised.value) == (text or answer)

    simulate(main)
