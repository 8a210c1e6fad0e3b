"""Which hosts find each other through their store, and which stay apart."""

from functools import partial

import pytest
import trio

from clusterkit import Config, DurableEntity, Entity, call
from tests.durable.roster.apps import (
    STORE,
    WRONG_COOKIE,
    Exports,
    copy_rows,
    once,
    start_ring,
)
from tests.entities.reminders.alarms import logged
from tests.promises import Promise
from tests.sim.rings import members
from tests.waiting import eventually


class Cart(DurableEntity[int], kind="cart"):
    @call
    def add(self) -> int:
        self.state += 1
        return self.state


class Room(Entity, kind="room"):
    visits = 0

    @call
    def visit(self) -> int:
        self.visits += 1
        return self.visits


def rings(sim):
    return {members(node) for node in sim.nodes.values()}


@Promise("hosts-meet-through-store")
@Promise("healthy-host-keeps-tasks")
@once
async def test_hosts_without_seeds_join_the_first_whatever_their_clocks_say(sim):
    app = Exports()
    sim.set_clock("b", 7200)
    sim.set_clock("c", -7200)
    a = await sim.start("a", **app.options)
    keys = await app.begin(a)
    async with trio.open_nursery() as nursery:
        for name in "bc":
            nursery.start_soon(partial(sim.start, name, **app.options))
    await eventually(lambda: rings(sim) == {"abc"}, 5)
    await trio.sleep(6)
    assert await app.outcomes(a, keys) == {"done"}


@Promise("healthy-host-keeps-tasks")
@pytest.mark.parametrize("has_seed", [False, True])
@pytest.mark.parametrize("obstacle", ["cookie", "firewall"])
@once
async def test_a_host_that_cannot_join_takes_no_task_and_says_why(
    sim, caplog, obstacle, has_seed
):
    app = Exports()
    a = await sim.start("a", **app.options)
    keys = await app.begin(a)
    options = app.options | {"seeds": [a.address] * has_seed}
    if obstacle == "cookie":
        options["cookie"] = WRONG_COOKIE
    else:
        sim.partition(["b"])
    await sim.start("b", **options)
    await trio.sleep(130 if has_seed else 20)  # it gives its seeds two minutes
    assert [fields["peer"] for fields in logged(caplog, "host_waits")] == [a.address]
    assert not app.restarted()
    if obstacle == "firewall":
        sim.heal()
        await eventually(lambda: rings(sim) == {"ab"}, 15)
    assert await app.outcomes(a, keys) == {"done"}


@once
async def test_a_removed_host_stays_out_until_it_restarts_and_then_takes_no_task(sim):
    app = Exports()
    a = await sim.start("a", disk=True, **app.options)
    await (await sim.start("b", disk=True, **app.options)).meet(a.address)
    await trio.sleep(3)
    await a.gossip.remove("b")
    await trio.sleep(12)
    assert members(a) == "a"
    keys = await app.begin(a)
    await sim.restart("b")
    await trio.sleep(12)
    assert await app.outcomes(a, keys) == {"done"}


@pytest.mark.parametrize("seconds", [3, 5, 7])
@pytest.mark.parametrize(("kept", "removed"), ["ab", "ba"])
@once
async def test_a_host_that_is_removed_in_a_partition_does_not_return(
    sim, kept, removed, seconds
):
    await start_ring(sim, "ab", **Exports().options)
    sim.partition(["a"])
    await trio.sleep(8)
    await sim.nodes[kept].gossip.remove(removed)
    await trio.sleep(seconds)
    sim.heal()
    await trio.sleep(20)
    assert members(sim.nodes[kept]) == kept


@once
async def test_a_host_on_a_copy_of_the_store_never_dials_the_original_hosts(sim):
    app = Exports()
    [a] = await start_ring(sim, "a", **app.options)
    options = app.options | {"store": "copy"}
    await sim.start("tables", **options)
    await sim.stop("tables")
    copy_rows(sim.store(STORE).execute("select * from ck_state"), sim.store("copy"))
    staging = await sim.start("s", **options)
    await app.assert_serves(staging, within=10)
    await trio.sleep(15)
    assert (members(a), members(staging)) == ("a", "s")
    assert not [line for line in sim.lines if "connected" in line]


@pytest.mark.parametrize(
    ("kind", "options"),
    [
        ("report", {}),
        ("report", {"cookie": "another"}),
        ("report", {"ring": "another"}),
        ("export", {"store": "sqlite:///db?prefix=other_"}),
    ],
    ids=["kinds", "cookies", "rings", "prefixes"],
)
@once
async def test_other_applications_in_the_database_work_apart(sim, kind, options):
    apps = {"a": (Exports(), {}), "b": (Exports(kind), options)}
    for name, (app, own) in apps.items():
        node = await sim.start(name, **app.options | {"store": "sqlite:///db"} | own)
        await app.assert_serves(node)
        await app.begin(node, 1)
    await trio.sleep(8)
    assert rings(sim) == {"a", "b"}
    for name, (app, _) in apps.items():
        assert await app.outcomes(sim.nodes[name], ["0"]) == {"done"}


@pytest.mark.parametrize(
    "options",
    [{"config": Config(roster=False)}, {"cookie": "another"}, {"ring": "another"}],
)
@once
async def test_a_script_can_stay_out_of_the_ring(sim, options):
    hosting = {"entities": [Cart, Room], "store": STORE}
    shop = await sim.start("shop", **hosting)
    rooms = [shop.entity(Room, n) for n in range(8)]
    assert {await room.call(Room.visit) for room in rooms} == {1}
    script = await sim.start("script", **hosting, **options)
    with trio.fail_after(1.5):
        await script.entity(Cart, "other").call(Cart.add)
    assert script.is_ready
    await trio.sleep(8)
    assert rings(sim) == {"shop", "script"}
    await sim.crash("script")
    assert {await room.call(Room.visit) for room in rooms} == {2}


@Promise("idle-hosts-write-nothing")
@once
async def test_idle_hosts_write_nothing_also_after_one_has_died(sim):
    async def rows_written_in_calm():
        await trio.sleep(8)
        [(before,)] = sim.store(STORE).execute("select total_changes()")
        await trio.sleep(30)
        return sim.store(STORE).execute("select total_changes()")[0][0] - before

    await start_ring(sim, "abc", **Exports().options)
    assert await rows_written_in_calm() == 0
    await sim.crash("c", silent=True)
    assert await rows_written_in_calm() == 0
