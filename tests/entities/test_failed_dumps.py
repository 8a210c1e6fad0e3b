"""An entity whose value cannot be encoded says so, and keeps the value meanwhile."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass

import pytest
import trio

import clusterkit
from clusterkit import Config, aio, call, cast, later
from clusterkit.entities.saving.autosave import INTERVAL
from clusterkit.entities.saving.dumper import FIRST_DUMPS, FIRST_VALUES
from clusterkit.errors import EncodeError, MailboxFull, RemoteFault
from clusterkit.events import EntityLost
from clusterkit.testing import simulate, simulated
from tests.sim.rings import listening, until

from .carts import counts
from .saves import STORE, errors, row

once = simulated(seeds=[0])
stores = pytest.mark.parametrize("store", [STORE, None])
REAL = {"port": 0, "cookie": "a cookie for this test"}


@dataclass
class Hidden:
    n: int = 0


def box(base=clusterkit.Entity, seconds=None):
    class Box(base):
        idle = seconds
        dumps = 0

        def __init__(self):
            self.items = []

        def dump(self):
            type(self).dumps += 1
            return self.items or None

        def load(self, value):
            self.items = value

        @call
        def add(self, item):
            self.items.append(item)

        @call
        def size(self):
            return len(self.items)

        @call
        def spoil(self):
            self.items.append(Hidden())

        @call
        async def spoil_async(self):
            self.spoil()

        @call(concurrent=True)
        async def spoil_concurrently(self):
            self.spoil()

        @cast
        def spoil_silently(self):
            self.spoil()

        @call
        def mend(self):
            self.items = [item for item in self.items if item != Hidden()]
            return self.items

        @call
        def early(self):
            self.caller.reply(1)

        @call
        def postponed(self):
            self.send_after(1, self.caller)
            return later()

        def handle_info(self, caller):
            caller.reply(1)

        @call
        async def halfway(self):
            self.spoil()
            self.caller.reply(1)
            await trio.sleep(1)
            self.mend()

        @call(concurrent=True)
        async def poll(self):
            await trio.sleep(0.5)

    return Box


def fails():
    """Expect the error that names the class and both remedies."""
    text = r"the call has run.*Box.dump.*Hidden.*annotation of dump.*register"
    return pytest.raises(EncodeError, match=text)


@stores
@pytest.mark.parametrize("base", [clusterkit.Entity, aio.Entity], ids=["trio", "aio"])
@pytest.mark.parametrize("event", ["spoil", "spoil_async", "spoil_concurrently"])
@pytest.mark.parametrize("is_local", [True, False])
@once
async def test_calls_run_and_fail_until_a_dump_succeeds(
    sim, store, base, event, is_local, caplog
):
    a = await sim.start("a", entities={"cart": box(base, 5)}, store=store)
    web = a if is_local else await sim.start("web", seeds=[a.address])
    for _ in range(FIRST_DUMPS + 1):  # a simulation never stops checking
        await web.call("cart/k", "size")
    await web.call("cart/k", "add", 1)
    with fails():
        await web.call("cart/k", event)
    await trio.sleep(30)
    with fails():
        await web.call("cart/k", "add", 2)
    assert await web.call("cart/k", "mend") == [1, 2]
    await until(lambda: counts(a).active == 0)
    assert (counts(a).started, counts(a).crashed, errors(caplog)) == (1, 0, [])
    assert not store or await row(a) == [1, 2]


@pytest.mark.parametrize("event", ["early", "postponed"])
@once
async def test_an_answer_by_reply_fails_too(sim, event):
    a = await sim.start("a", entities={"cart": box()})
    await a.cast("cart/k", "spoil_silently")
    await trio.sleep(0.1)
    with fails():
        await a.call("cart/k", event)


@once
async def test_a_handler_that_is_under_way_is_not_checked(sim, caplog):
    a = await sim.start("a", entities={"cart": box()})
    async with trio.open_nursery() as nursery:
        nursery.start_soon(a.call, "cart/k", "poll")
        await trio.sleep(0.1)
        assert await a.call("cart/k", "halfway") == 1
    assert await a.call("cart/k", "size") == 0
    assert not errors(caplog)


@stores
@pytest.mark.parametrize("stops", [True, False])
def test_a_simulation_fails_if_only_casts_have_met_the_error(store, stops, caplog):
    async def main(sim):
        a = await sim.start("a", entities={"cart": box()}, store=store)
        await a.call("cart/k", "add", 1)
        await a.cast("cart/k", "spoil_silently")
        await trio.sleep(0.1)
        assert errors(caplog) == ["dump_failed"]
        if stops:
            await sim.stop("a")

    with pytest.raises(EncodeError, match=r"cart/k.*Hidden"):
        simulate(main)


@once
async def test_a_shutdown_reports_the_changes_since_the_last_save(sim):
    a = await sim.start("a", entities={"cart": box()}, store=STORE)
    await a.call("cart/k", "add", 1)
    await trio.sleep(INTERVAL + 0.5)
    with fails():
        await a.call("cart/k", "spoil")
    async with listening(a, EntityLost) as lost:
        await sim.stop("a")
    assert "Hidden" in lost[0].reason
    a = await sim.restart("a")
    assert await a.call("cart/k", "size") == 1


@once
async def test_a_reminder_waits_and_runs_once(sim):
    class Reminded(box()):
        @call
        async def plan(self):
            await self.remind("soon", after=1)

        def handle_reminder(self, reminder):
            runs.append(reminder.name)

    runs = []
    a = await sim.start("a", entities={"cart": Reminded}, store=STORE)
    await a.call("cart/k", "plan")
    await a.call("cart/k", "add", 1)
    with suppress(RemoteFault):
        await a.call("cart/k", "spoil")
    await trio.sleep(60)
    assert (await a.call("cart/k", "mend"), runs) == ([1], [])
    await trio.sleep(600)
    assert (counts(a).crashed, runs) == (0, ["soon"])


@once
async def test_a_concurrent_handler_that_is_under_way_fails_no_other_call(sim):
    class Cache(box()):
        @call(concurrent=True)
        async def fetch(self, seconds):
            self.items.append(marker := trio.Event())
            await trio.sleep(seconds)
            self.items.remove(marker)

    a = await sim.start("a", entities={"cart": Cache})
    async with trio.open_nursery() as nursery:
        for seconds in 1, 2:
            nursery.start_soon(a.call, "cart/k", "fetch", seconds)
        await trio.sleep(0.5)
        assert await a.call("cart/k", "size") == 2
        await trio.sleep(1)
        assert await a.call("cart/k", "size") == 1


# Real nodes, which check only the first messages.


@pytest.fixture(params=[True, False], ids=["store", "memory"])
def options(request, tmp_path):
    return REAL | {"store": str(tmp_path / STORE) if request.param else None}


async def first_test(node):
    for _ in range(2 * FIRST_VALUES):  # `dump` returns None
        await node.call("cart/k", "size")
    await node.call("cart/k", "add", 1)
    with fails():
        await node.call("cart/k", "spoil")
    for _ in range(FIRST_DUMPS + 1):
        with fails():
            await node.call("cart/k", "size")
    assert await node.call("cart/k", "mend") == [1]


async def test_a_first_test_on_trio_meets_the_error(options):
    entities = {"cart": box()}
    async with clusterkit.create_cluster("a", entities=entities, **options) as node:
        await first_test(node)


@pytest.mark.parametrize(
    ("message", "dumps"), [(("add", 1), FIRST_VALUES), (("size",), FIRST_DUMPS)]
)
async def test_a_real_host_stops_checking(message, dumps):
    cls = box()
    async with clusterkit.create_cluster("a", entities={"cart": cls}, **REAL) as node:
        for n in range(2 * FIRST_DUMPS):
            await node.call(f"cart/{n % 3}", *message)
        assert cls.dumps == dumps


@pytest.mark.parametrize("seconds", [0.05, None], ids=["idle", "evicted"])
async def test_a_value_that_no_check_has_seen_is_not_dropped(seconds, tmp_path, caplog):
    async with clusterkit.create_cluster(
        "a",
        entities={"cart": box(seconds=seconds)},
        store=str(tmp_path / STORE),
        config=Config(max_entities=1),
        **REAL,
    ) as node:
        for _ in range(FIRST_VALUES):
            await node.call("cart/k", "add", 1)
        await node.cast("cart/k", "spoil_silently")
        with trio.fail_after(10):
            while not errors(caplog):
                await trio.sleep(0.01)
                if seconds is None:
                    with pytest.raises(MailboxFull):
                        await node.call("cart/other", "size")
        assert errors(caplog) == ["dump_failed"]
        with fails():
            await node.call("cart/k", "size")
        assert await node.call("cart/k", "mend") == [1] * FIRST_VALUES
