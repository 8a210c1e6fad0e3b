"""The last save of an entity is repeated until the store takes it."""

from __future__ import annotations

import pytest
import trio

from clusterkit import Config, call
from clusterkit.entities.handover.protocol import Transfer, read_transfer
from clusterkit.errors import MailboxFull, NotSaved, RemoteFault, StoreReadOnly
from clusterkit.events import EntityLost
from clusterkit.testing import simulated
from clusterkit.testing.store import MemoryStore
from tests.promises import Promise
from tests.sim.rings import form, listening

from .carts import Cart, cart, counts, hosts, key_at

once = simulated(seeds=[0])
STORE = "app.db"


class Brief(Cart):
    idle = 2

    @call
    async def leave(self):
        self.exit()


@pytest.fixture(params=["full", "read-only", "down", "silent", "lost answers"])
def fail(request, monkeypatch):
    """Return a function that lets saves fail until the store is healed."""
    commit = MemoryStore._commit

    def refuse_writes(store, engine, work, mode, attempt):
        if store._is_full and mode != "read":
            raise StoreReadOnly("the store takes no writes")
        return commit(store, engine, work, mode, attempt)

    if request.param == "read-only":
        monkeypatch.setattr(MemoryStore, "_commit", refuse_writes)
    return {
        "down": MemoryStore.down,
        "silent": lambda store: store.down(silent=True),
        "lost answers": lambda store: store.lose_answers(1),
    }.get(request.param, MemoryStore.fill)


async def row(node, key="k"):
    return (await node.store.load("cart", key))[1]


@pytest.mark.parametrize("end", ["idle", "exit", "eviction"])
@once
async def test_an_entity_that_ends_saves_later_and_casts_wait(sim, fail, end):
    cls = Brief if end != "eviction" else Cart
    config = Config(max_entities=1)
    a = await sim.start("a", entities={"cart": cls}, store=STORE, config=config)
    await cart(a).call(Cart.buy, 0)
    await cart(a).call(Cart.add, 1)
    fail(sim.store(STORE))
    if end == "exit":
        await cart(a).call(Brief.leave)
    elif end == "eviction":
        await cart(a, "other").cast(Cart.put, 1)
    await trio.sleep(15)
    await cart(a).cast(Cart.put, 2)
    await trio.sleep(15)
    sim.store(STORE).heal()
    await trio.sleep(8)
    assert (await row(a), counts(a).lost) == ([0, 1, 2], 0)


@Promise("move-loses-nothing")
@once
async def test_the_save_follows_its_key_through_a_rolling_restart(sim, fail):
    a, b = await form(sim, "ab", entities={"cart": Cart}, store=STORE)
    await trio.sleep(1.5)
    key = key_at(b, "a")
    await cart(b, key).call(Cart.add, 1)
    fail(sim.store(STORE))
    await trio.sleep(10)
    await sim.stop("a")
    await trio.sleep(10)
    sim.store(STORE).heal()
    await trio.sleep(3)
    assert (await row(b, key), counts(a).lost, counts(b).lost) == ([1], 0, 0)


@pytest.mark.parametrize("seconds", [7, 60])
@once
async def test_a_shutdown_repeats_it_in_its_time_and_then_reports(sim, fail, seconds):
    async def heal():
        await trio.sleep(seconds)
        sim.store(STORE).heal()

    a = await sim.start("a", entities={"cart": Cart}, store=STORE)
    await cart(a).call(Cart.add, 1)
    fail(sim.store(STORE))
    async with listening(a, EntityLost) as lost, trio.open_nursery() as nursery:
        nursery.start_soon(heal)
        began = sim.now
        await sim.stop("a")
        assert sim.now - began <= 1.5 * Config().drain_timeout
    if seconds == 7:
        assert (await row(await sim.restart("a")), lost) == ([1], [])
    else:
        assert [(e.key, "are not saved" in e.reason) for e in lost] == [("k", True)]


@once
async def test_on_a_full_disk_calls_see_the_unsaved_value_even_after_failures(sim):
    a = await sim.start("a", entities={"cart": Brief}, store=STORE)
    await cart(a).call(Cart.buy, 0)
    sim.store(STORE).fill()
    await cart(a).call(Cart.add, 1)
    await trio.sleep(5)
    assert await cart(a).call(Cart.get) == [0, 1]
    with pytest.raises(RemoteFault):
        await cart(a).call(Cart.crash)
    with pytest.raises(NotSaved):
        await cart(a).call(Cart.buy, "refused")
    assert await cart(a).call(Cart.add, 2) == [0, 1, 2]
    await trio.sleep(5)
    sim.store(STORE).heal()
    await trio.sleep(2)
    assert (await row(a), counts(a).active, counts(a).lost) == ([0, 1, 2], 0, 0)


@Promise("stale-save-refused")
@once
async def test_it_never_replaces_what_another_has_saved_since(sim):
    a = await sim.start("a", entities={"cart": Brief}, store=STORE)
    admin = await sim.start("admin", store=STORE)
    await cart(a).call(Cart.add, 1)
    sim.store(STORE).down("a")
    await trio.sleep(10)
    await admin.store.save("cart", "k", 0, ["other"])
    sim.store(STORE).up()
    assert (await cart(a).call(Cart.get), counts(a).lost) == (["other"], 1)


@Promise("stale-save-refused")
@pytest.mark.parametrize("theirs", [["other"], None], ids=["saved", "deleted"])
@pytest.mark.parametrize("cls", [Brief, Cart], ids=["last", "background"])
@once
async def test_the_repeat_of_an_unanswered_save_may_be_stale(sim, cls, theirs):
    a = await sim.start("a", entities={"cart": cls}, store=STORE)
    admin, store = await sim.start("admin", store=STORE), sim.store(STORE)
    await cart(a).call(Cart.buy, 1)
    await cart(a).call(Cart.add, 2)
    store.lose_answers(1)
    await trio.sleep(20)
    store.heal()
    store.down("a")
    seen, value = await admin.store.load("cart", "k")
    assert value == [1, 2]
    version = await admin.store.save("cart", "k", seen, theirs)
    store.up()
    await trio.sleep(40)
    assert await admin.store.load("cart", "k") == (version, theirs)
    assert await cart(a).call(Cart.get) == (theirs or [])


@once
async def test_entities_that_cannot_save_do_not_fill_the_memory(sim):
    config = Config(max_entities=3)
    a = await sim.start("a", entities={"cart": Cart}, store=STORE, config=config)
    sim.store(STORE).fill()
    for key in "abcdef":
        await cart(a, key).call(Cart.add, 1)
        await trio.sleep(0.1)
    with pytest.raises(MailboxFull, match="last saves"):
        await cart(a, "g").call(Cart.add, 1)
    sim.store(STORE).heal()
    await trio.sleep(4)
    assert [await row(a, key) for key in "abcdef"] == [[1]] * 6
    assert await cart(a, "g").call(Cart.add, 1) == [1]


@Promise("move-loses-nothing")
@once
async def test_it_stays_if_the_next_host_cannot_take_over_a_save(sim):
    web, a, b = await hosts(sim, "ab", store=STORE)
    b._features.announcements.withdraw("_cut_off")
    key = key_at(web, "a")
    await cart(web, key).call(Cart.add, 1)
    sim.store(STORE).fill()
    await trio.sleep(1)
    a.set_online(False)
    await trio.sleep(1)
    await cart(web, key).cast(Cart.put, 2)
    await trio.sleep(10)
    assert (counts(a).active, counts(b).started) == (1, 0)
    sim.store(STORE).heal()
    assert await cart(web, key).call(Cart.get) == [1, 2]


@pytest.mark.parametrize(
    "save", [1, [], [-1, b"", []], [True, b"", []], [1, "", []], [1, None, [""]]]
)
def test_a_transfer_with_an_invalid_save_is_refused(save):
    assert read_transfer([*Transfer("cart/k", [], [])]) is not None
    assert read_transfer([*Transfer("cart/k", [], [], save)]) is None
