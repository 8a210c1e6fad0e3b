"""Entities that never call `save`: background saves, and what `dump` may return."""

from __future__ import annotations

from collections import Counter, OrderedDict, defaultdict

import pytest
import trio

from clusterkit import Entity, call, cast
from clusterkit.entities.saving.autosave import INTERVAL
from clusterkit.errors import EncodeError, NotSaved, RemoteFault
from clusterkit.testing import simulated
from tests.entities.saves import STORE, errors, row
from tests.promises import Promise
from tests.sim.rings import until

from .carts import Cart, cart, counts, each

once = simulated(seeds=[0])
SOON = INTERVAL + 0.5


class Busy(Cart):
    @cast
    async def pair(self, item):
        self.items.append(item)
        await trio.sleep(0.7)
        self.items.append(item)

    @cast(concurrent=True)
    async def trickle(self):
        for n in range(1000):
            await trio.sleep(1)
            self.items.append(n)

    @call
    def quick(self, item):
        self.items.append(item)

    @call
    def undo(self):
        self.items.pop()


async def host(sim, cls=Busy, name="a", store=STORE):
    return await sim.start(name, entities={"cart": cls}, store=store)


@pytest.mark.parametrize("handler", [Busy.add, Busy.quick], ids=repr)
@once
async def test_a_crash_loses_only_the_last_seconds(sim, handler):
    a = await host(sim)
    for n in range(60):
        await cart(a).call(handler, n)
        await trio.sleep(1)
    with pytest.raises(RemoteFault):
        await cart(a).call(Cart.crash)
    assert len(await cart(a).call(Cart.get)) >= 60 - INTERVAL


@once
async def test_a_long_mailbox_is_saved_on_time_and_between_handlers(sim):
    a = await host(sim)
    for n in range(100):
        await cart(a).cast(Busy.pair, n)
    sizes = []
    for _ in range(15):
        await trio.sleep(SOON + 0.7)
        sizes.append(len(await row(a)))
    assert sizes == sorted(set(sizes))
    assert all(size % 2 == 0 for size in sizes)
    await trio.sleep(20)
    assert counts(a).handled == 100


@once
async def test_the_changes_of_a_concurrent_handler_are_saved_while_it_runs(sim):
    a = await host(sim)
    await cart(a).cast(Busy.trickle)
    await trio.sleep(20)
    assert len(await row(a)) >= 19 - SOON


@once
async def test_an_unchanged_value_is_not_written_again(sim):
    a = await host(sim)
    await cart(a).call(Cart.add, 1)
    for _ in range(5):
        await trio.sleep(SOON)
        await cart(a).call(Cart.get)
    assert a.store.statistics().saves == 1


@once
async def test_more_entities_than_fit_into_a_batch_are_saved(sim):
    a = await host(sim)
    await each(range(1100), lambda n: cart(a, f"k{n}").call(Busy.quick, n))
    await trio.sleep(SOON)
    assert sim.store(STORE).execute(
        "select count(*) from ck_state where kind = 'cart'"
    ) == [(1100,)]


FAULTS = {
    "down": lambda store: store.down(),
    "silent": lambda store: store.down(silent=True),
    "full": lambda store: store.fill(),
    "lost answers": lambda store: store.lose_answers(1),
}


@Promise("stale-save-refused")
@pytest.mark.parametrize("then", ["waits", "saves", "stops"])
@pytest.mark.parametrize("fault", FAULTS)
@once
async def test_an_outage_neither_ends_nor_holds_the_entity(sim, fault, then, caplog):
    a = await host(sim)
    await cart(a).call(Cart.add, 0)
    FAULTS[fault](sim.store(STORE))
    for n in range(1, 50):
        await cart(a).within(0.01).call(Cart.add, n)
        await trio.sleep(1)
    sim.store(STORE).heal()
    if then == "saves":
        await cart(a).within(30).call(Cart.buy, 50)
    else:
        await cart(a).call(Cart.add, 50)
    if then == "waits":
        await trio.sleep(40)  # the host compares versions, too
    assert (counts(a).started, counts(a).active) == (1, 1)
    if then == "stops":
        await sim.stop("a")
        a = await sim.restart("a")
    assert await row(a) == list(range(51))
    assert not errors(caplog)


@once
async def test_a_change_that_is_undone_after_a_lost_answer_is_undone_in_the_row(sim):
    a = await host(sim)
    await cart(a).call(Cart.buy, 1)
    sim.store(STORE).lose_answers(1)
    await cart(a).call(Cart.add, 2)
    await trio.sleep(20)
    await cart(a).call(Busy.undo)
    sim.store(STORE).heal()
    await trio.sleep(2 * SOON)
    assert await row(a) == [1]


@Promise("stale-save-refused")
@once
async def test_a_background_save_never_replaces_that_of_another_writer(sim):
    a = await host(sim)
    await cart(a).call(Cart.buy, 1)
    version, _ = await a.store.load("cart", "k")
    await a.store.save("cart", "k", version, ["other"])
    await cart(a).call(Cart.add, 2)
    await until(lambda: counts(a).lost)
    assert await cart(a).call(Cart.get) == ["other"]


@Promise("save-is-never-lost")
@simulated(seeds=range(3))
async def test_no_background_save_undoes_or_disturbs_a_save(sim):
    a = await host(sim)
    sim.store(STORE).latency(0.2, spread=0.8)
    ref, saved = cart(a).within(30), []
    for n in range(150):
        await trio.sleep(sim.rng.random())
        chance = sim.rng.random()
        if chance < 0.15:
            with pytest.raises(RemoteFault, match="broken"):
                await ref.call(Cart.crash)
        elif chance < 0.3:
            saved = list(await ref.call(Cart.buy, n))
        else:
            assert (await ref.call(Cart.add, n))[: len(saved)] == saved
    assert counts(a).lost == 0


# What `dump` may return.


def tally(empty, load):
    class Tally(Entity):
        idle = 2

        def __init__(self):
            self.counts = empty()

        def dump(self):
            return self.counts

        def load(self, value):
            assert self.key == "k"
            self.counts = load(value)

        @call
        def add(self, word):
            self.counts[word] = self.counts.get(word, 0) + 1
            return self.counts[word]

        @call
        async def keep(self):
            await self.save()

    return Tally


@pytest.mark.parametrize(
    "cls",
    [
        tally(Counter, Counter),
        tally(OrderedDict, OrderedDict),
        tally(lambda: defaultdict(int), lambda value: defaultdict(int, value)),
        tally(lambda: {"n": Counter("ab")}, lambda v: v | {"n": Counter(v["n"])}),
    ],
    ids=["Counter", "OrderedDict", "defaultdict", "nested"],
)
@once
async def test_a_subclass_of_a_container_is_saved_as_the_plain_value(sim, cls, caplog):
    a = await host(sim, cls)
    assert await cart(a).call(cls.add, "x") == 1
    await until(lambda: counts(a).active == 0)
    assert await cart(a).call(cls.add, "x") == 2
    await cart(a).call(cls.keep)
    assert (await row(a))["x"] == 2
    assert not errors(caplog)


@Promise("move-loses-nothing")
@once
async def test_a_counter_moves_with_its_key_without_a_store(sim):
    cls = tally(Counter, Counter)
    cls.idle = None
    a = await host(sim, cls, store=None)
    await cart(a).call(cls.add, "x")
    b = await sim.start("b", entities={"cart": cls}, seeds=[a.address])
    await trio.sleep(1)
    await sim.stop("a")
    assert await cart(b).call(cls.add, "x") == 2


@Promise("save-is-never-lost")
@once
async def test_a_load_that_keeps_the_plain_value_is_an_error_and_loses_nothing(sim):
    cls = tally(lambda: defaultdict(int), lambda value: value)
    a = await host(sim, cls)
    for count in 1, 2:
        with pytest.raises(
            EncodeError, match=r"has run.*defaultdict.*let load convert"
        ):
            await cart(a).call(cls.add, "x")
        await trio.sleep(60)
        assert (counts(a).active, await row(a)) == (1, {"x": count})
    with pytest.raises(EncodeError):
        await cart(a).call(cls.add, "x")
    await sim.stop("a")
    cls = tally(lambda: defaultdict(int), lambda value: defaultdict(int, value))
    assert await cart(await host(sim, cls)).call(cls.add, "x") == 4


@once
async def test_a_load_may_drop_the_part_that_has_a_subclass(sim):
    cls = tally(lambda: {"cache": defaultdict(int)}, lambda v: v | {"cache": None})
    assert await cart(await host(sim, cls)).call(cls.add, "x") == 1


@pytest.mark.parametrize("store", [STORE, None])
@pytest.mark.parametrize(
    ("cls", "cause"),
    [
        (
            tally(lambda: defaultdict(int), lambda v: v.default_factory),
            "default_factory",
        ),
        (tally(lambda: {"o": object()}, dict), "object"),
    ],
)
@once
async def test_a_value_that_cannot_be_kept_is_an_error_at_the_first_message(
    sim, cls, cause, store, caplog
):
    a = await host(sim, cls, store=store)
    with pytest.raises(RemoteFault, match=f"DumpFailed.*{cause}"):
        await cart(a).call(cls.add, "x")
    assert not errors(caplog)
    if store:
        with pytest.raises(NotSaved, match=cause):
            await cart(a).call(cls.keep)
        assert await row(a) is None
