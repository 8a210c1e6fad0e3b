"""An entity's one-off timers go wherever its state goes, and some end with their instance."""

from contextlib import suppress
from math import nan
from unittest.mock import patch

import pytest
import trio

from clusterkit import (
    Config,
    DurableEntity,
    Entity,
    Rejected,
    StatefulEntity,
    aio,
    call,
    cast,
)
from clusterkit.entities.handover.protocol import Transfer, read_transfer
from clusterkit.entities.hibernation import INTERVAL
from clusterkit.errors import RemoteFault
from clusterkit.testing import simulated
from tests.promises import Promise

from .alarms import Ring, Tone, alarms, dropped, messages
from .saves import STORE

once = simulated(seeds=[0])
KEYS = [str(n) for n in range(6)]
STATEFUL = [
    pytest.param(StatefulEntity[int], None, id="stateful"),
    pytest.param(StatefulEntity[int], STORE, id="stored"),
    pytest.param(aio.StatefulEntity[int], STORE, id="asyncio"),
]
TYPED = [*STATEFUL, pytest.param(DurableEntity[int], STORE, id="durable")]
ALL = [*TYPED, pytest.param(Entity, None, id="plain")]


async def start(sim, cls, store=None, names="ab", **options):
    """Return a node without entities, and the hosts in its ring."""
    web = await sim.start("web", **options)
    options |= {"entities": [cls], "store": store, "seeds": [web.address]}
    hosts = [await sim.start(name, **options) for name in names]
    await sim.converged()
    await trio.sleep(1)  # for the announcements of the kinds
    return web, *hosts


async def on_a_host_that_can_leave(sim, cls, store=None, **options):
    """Return an entity on the host `a`, beside a second host."""
    web, a, _ = await start(sim, cls, store, **options)
    for key in map(str, range(100)):
        if web.owner(key, kind="alarm").id == "a":
            return web.entity(cls, key), a
    raise AssertionError("a owns no key")


@Promise("timer-travels")
@pytest.mark.parametrize(("base", "store"), ALL)
@once
async def test_timers_keep_their_time_through_two_moves(sim, base, store, caplog):
    cls = alarms(base)
    web, _ = await start(sim, cls, store, "a")
    due = trio.current_time() + 20
    for key in KEYS:
        for number in 1, 2, 3:
            await web.entity(cls, key).call(cls.arm, 20, number)
    for old, new in "ab", "bc":
        await sim.start(new, entities=[cls], store=store, seeds=[web.address])
        await sim.converged()
        await sim.stop(old)
    for key in KEYS:
        await web.entity(cls, key).call(cls.disarm, 2)
    assert not cls.rung
    await trio.sleep(30)
    for key in KEYS:
        assert [message for its, message, _ in cls.rung if its == key] == [1, 3]
    assert all(due <= at < due + 1 for *_, at in cls.rung)
    assert cls.ends["moved"] == 2 * len(KEYS)
    assert not dropped(caplog)


@Promise("timer-travels")
@pytest.mark.parametrize("store", [None, STORE])
@once
async def test_timers_that_fall_due_while_all_but_one_host_stop_fire_once(sim, store):
    cls = alarms()
    web, *hosts = await start(sim, cls, store, "abc")
    for key in KEYS:
        for number in range(20):
            await web.entity(cls, key).call(cls.arm, 1 + number / 500, number)
    await trio.sleep(1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(hosts[0].shutdown)
        await trio.sleep(0.005)
        nursery.start_soon(hosts[1].shutdown)
    await trio.sleep(5)
    for key in KEYS:
        assert [message for its, message, _ in cls.rung if its == key] == [*range(20)]


@Promise("timer-travels")
@pytest.mark.parametrize(("base", "store"), TYPED)
@once
async def test_a_crash_undoes_only_what_its_handler_did_to_timers(sim, base, store):
    cls = alarms(base, idle_time=5)
    ref = (await sim.start("a", entities=[cls], store=store)).entity(cls, "k")
    await ref.call(cls.arm, 20, 1)
    await ref.call(cls.arm, 21, 2)
    with pytest.raises(RemoteFault):
        await ref.call(cls.crash, 2, 3)
    await trio.sleep(30)
    assert messages(cls) == [1, 2]
    assert cls.ends == {"OSError": 1, "idle": 1}


@once
async def test_a_timer_that_crashes_its_entity_fires_once_and_spares_the_others(sim):
    class Fragile(alarms(idle_time=5)):
        def handle_info(self, message):
            self.note(message)
            self.cancel_timer(message)
            raise OSError("on purpose")

    ref = (await sim.start("a", entities=[Fragile])).entity(Fragile, "k")
    for number in 1, 2:
        await ref.call(Fragile.arm, 20 * number, number)
    await trio.sleep(60)
    assert messages(Fragile) == [1, 2]


@once
async def test_a_concurrent_handler_that_crashes_loses_its_timer(sim):
    class Busy(alarms()):
        @cast(concurrent=True)
        async def fail(self):
            self.send_after(10, 1)
            await trio.sleep(3)
            raise OSError("on purpose")

    ref = (await sim.start("a", entities=[Busy])).entity(Busy, "k")
    await ref.cast(Busy.fail)
    await trio.sleep(0.1)
    await ref.call(Busy.arm, 10, 2)
    await trio.sleep(20)
    assert messages(Busy) == [2]


@Promise("timer-travels")
@pytest.mark.parametrize("how", ["shutdown", "leave"])
@pytest.mark.parametrize(("base", "store"), STATEFUL)
@once
async def test_timers_follow_the_state_of_a_slow_handler(sim, base, store, how):
    class Slow(alarms(base)):
        def handle_info(self, message):
            self.note((message, self.node.name))

    ref, a = await on_a_host_that_can_leave(sim, Slow, store)
    due = trio.current_time() + 40
    await ref.call(Slow.arm, 40, 1)
    await ref.cast(Slow.replace, 1, 2, 30)
    await trio.sleep(0.1)
    await (a.shutdown() if how == "shutdown" else a.gossip.leave())
    await trio.sleep(60)
    assert messages(Slow) == [(1, "b")]
    assert due <= Slow.rung[0][2] < due + 1


@Promise("timer-travels")
@once
async def test_a_hibernating_entity_keeps_its_timers(sim):
    cls = alarms()
    ref, a = await on_a_host_that_can_leave(sim, cls)
    await ref.call(cls.arm, 2.5 * INTERVAL, 1)
    await ref.call(cls.arm, 6 * INTERVAL, 2)
    await trio.sleep(5 * INTERVAL)
    [activation] = a._runtime.entities.activations()
    assert activation.task is None
    await a.shutdown()
    await trio.sleep(2 * INTERVAL)
    assert messages(cls) == [1, 2]


@Promise("timer-travels")
@pytest.mark.parametrize("base", [StatefulEntity[int], DurableEntity[int]])
@once
async def test_timers_outlast_an_outage_of_the_store_during_their_move(sim, base):
    cls = alarms(base)
    ref, a = await on_a_host_that_can_leave(sim, cls, STORE)
    await ref.call(cls.arm, 20, 1)
    await trio.sleep(1)
    sim.store(STORE).down()
    await a.shutdown()
    await trio.sleep(30)
    sim.store(STORE).up()
    await trio.sleep(30)
    assert messages(cls) == [1]


@once
async def test_timers_wait_for_a_start_that_fails_at_first(sim):
    class Shy(alarms()):
        refusals = 6

        def init(self):
            if self.node.name == "b" and Shy.refusals:
                Shy.refusals -= 1
                raise OSError("on purpose")

    ref, a = await on_a_host_that_can_leave(sim, Shy, STORE)
    await ref.call(Shy.arm, 5, 1)
    await a.shutdown()
    await trio.sleep(60)
    assert (Shy.refusals, messages(Shy)) == (0, [1])


@once
async def test_a_message_arrives_as_the_annotation_says(sim):
    class Typed(alarms()):
        @call
        def arm_all(self):
            for message in Tone.LOUD, Ring(1), Ring(2), ("a", 1):
                self.send_after(10, message)

        @call
        def disarm_one(self):
            self.cancel_timer(Ring(2))

    ref, a = await on_a_host_that_can_leave(sim, Typed)
    await ref.call(Typed.arm_all)
    await a.shutdown()
    await ref.call(Typed.disarm_one)
    await trio.sleep(20)
    assert messages(Typed) == [Tone.LOUD, Ring(1), ("a", 1)]
    assert messages(Typed)[0] is Tone.LOUD


@once
async def test_an_annotation_that_names_no_class_hinders_no_timer(sim):
    class Vague(alarms()):
        def handle_info(self, message: "OnlyForTheChecker"):  # noqa: F821
            self.note(message)

    ref, a = await on_a_host_that_can_leave(sim, Vague)
    await ref.call(Vague.arm, 10, 1)
    await a.shutdown()
    await trio.sleep(20)
    assert messages(Vague) == [1]


@pytest.mark.parametrize("has_merge", [True, False])
@once
async def test_the_timers_of_a_second_copy_share_the_fate_of_its_value(sim, has_merge):
    class Twin(alarms()):
        if has_merge:

            def merge(self, value):
                self.state += value

    nodes = [await sim.start(name, entities=[Twin]) for name in "ab"]
    for number, node in enumerate(nodes):
        await node.entity(Twin, "k").call(Twin.arm, 20, number)
    await nodes[0].meet(nodes[1].address)
    await trio.sleep(30)
    assert len(set(messages(Twin))) == len(Twin.rung) == 1 + has_merge


@once
async def test_timers_that_exceed_a_message_do_not_cost_the_state(sim, caplog):
    class Large(alarms()):
        @call
        def grow(self):
            self.state += 1
            self.send_after(60, "x" * 40_000)
            return self.state

    config = Config(max_message=100_000)
    ref, a = await on_a_host_that_can_leave(sim, Large, config=config)
    for _ in range(3):
        await ref.call(Large.grow)
    await a.shutdown()
    assert await ref.call(Large.grow) == 4
    assert "max_message" in dropped(caplog)


@Promise("timer-delays-idle")
@once
async def test_a_chain_of_timers_delays_the_idle_stop_until_its_end(sim, caplog):
    class Chain(alarms(idle_time=2)):
        def handle_info(self, message):
            self.note(message)
            if message < 12:
                self.send_after(10, message + 1)

    ref, a = await on_a_host_that_can_leave(sim, Chain, STORE)
    await ref.call(Chain.arm, 10, 1)
    await trio.sleep(25)
    await a.shutdown()
    await trio.sleep(110)
    assert messages(Chain) == [*range(1, 13)]
    assert Chain.ends == {"moved": 1, "idle": 1}
    assert not dropped(caplog)


@once
async def test_the_timers_that_ticks_set_keep_no_entity_alive(sim):
    class Ticker(alarms(idle_time=10)):
        def init(self):
            self.run_every(1, lambda: self.send_after(5, 1))

    ref, a = await on_a_host_that_can_leave(sim, Ticker, STORE)
    await ref.call(Ticker.disarm, None)
    await trio.sleep(3.5)
    await a.shutdown()
    await trio.sleep(30)
    assert Ticker.ends == {"moved": 1, "idle": 1}


@Promise("timer-of-init-stays")
@once
async def test_a_loop_of_init_runs_once_and_lets_its_entity_go_idle(sim, caplog):
    class Loop(alarms(idle_time=20)):
        def init(self):
            self.send_after(1, 0)
            self.send_after(3600, -1)

        def handle_info(self, message):
            self.note(message)
            self.send_after(1, message + 1)

    ref, a = await on_a_host_that_can_leave(sim, Loop, STORE)
    await ref.call(Loop.disarm, None)
    await trio.sleep(3.5)
    await a.shutdown()
    await trio.sleep(40)
    assert messages(Loop) == [0, 1, 2, *range(len(Loop.rung) - 3)]
    assert Loop.ends == {"moved": 1, "idle": 1}
    assert not dropped(caplog)


@Promise("timer-of-init-stays")
@pytest.mark.parametrize(
    ("cancelled", "again", "rung"),
    [
        (None, "bill", ["bill"]),
        ("bill", "resumed", ["resumed"]),
        (None, "other", ["other", "bill"]),
    ],
)
@once
async def test_init_replaces_only_the_timers_that_it_names(
    sim, cancelled, again, rung, caplog
):
    class Meter(alarms()):
        def init(self):
            if self.state:
                self.cancel_timer(cancelled)
                self.send_after(5, again)

        @call
        def begin(self):
            self.state = 1
            self.send_after(10, "bill")

    ref, a = await on_a_host_that_can_leave(sim, Meter)
    await ref.call(Meter.begin)
    await a.shutdown()
    await trio.sleep(20)
    assert messages(Meter) == rung
    assert not dropped(caplog)


@once
async def test_init_can_cancel_a_timer_that_has_travelled(sim):
    class Prompt(alarms()):
        def init(self):
            self.cancel_timer(1)

    ref, a = await on_a_host_that_can_leave(sim, Prompt)
    for number in 1, 2:
        await ref.call(Prompt.arm, 10, number)
    await a.shutdown()
    await trio.sleep(20)
    assert messages(Prompt) == [2]


@once
async def test_a_loop_that_cancels_its_message_at_its_beginning_runs_once(sim):
    class Loop(alarms()):
        is_ticking = False

        @call
        def use(self):
            if not self.is_ticking:
                self.is_ticking = True
                self.cancel_timer("tick")
                self.send_after(1, "tick")

        def handle_info(self, message):
            self.note(message)
            self.send_after(1, "tick")

    ref, a = await on_a_host_that_can_leave(sim, Loop)
    await ref.call(Loop.use)
    await a.shutdown()
    await trio.sleep(3)
    await ref.call(Loop.use)
    Loop.rung.clear()
    await trio.sleep(10.5)
    assert len(Loop.rung) == 10


@Promise("timer-travels")
@once
async def test_equal_timers_from_before_and_after_a_move_all_fire(sim):
    cls = alarms()
    ref, a = await on_a_host_that_can_leave(sim, cls)
    for _ in range(2):
        await ref.call(cls.arm, 10, 1)
    await a.shutdown()
    await ref.call(cls.arm, 10, 1)
    await trio.sleep(20)
    assert messages(cls) == [1, 1, 1]


@Promise("timer-drop-is-logged")
@pytest.mark.parametrize("end", ["move", "crash"])
@pytest.mark.parametrize("why", ["cancel function", "cannot send"])
@once
async def test_a_timer_that_needs_its_instance_stays_behind(sim, why, end, caplog):
    class Requests(alarms()):
        @call
        def ask(self):
            if why == "cancel function":
                self.cancel = self.send_after(10, 1)
            else:
                self.send_after(10, self.finish)

    ref, a = await on_a_host_that_can_leave(sim, Requests)
    await ref.call(Requests.ask)
    await (a.shutdown() if end == "move" else ref.cast(Requests.replace, 0, 0, 0))
    await trio.sleep(20)
    assert not Requests.rung
    assert why in dropped(caplog)


@Promise("timer-drop-is-logged")
@pytest.mark.parametrize(
    ("base", "store"), [(StatefulEntity[int], None), (Entity, STORE)]
)
@once
async def test_the_last_host_logs_the_timers_of_a_state_that_is_not_stored(
    sim, base, store, caplog
):
    cls = alarms(base)
    node = await sim.start("a", entities=[cls], store=store)
    await node.entity(cls, "k").call(cls.arm, 60, 1)
    await node.shutdown()
    assert "alarm/k" in dropped(caplog)


@pytest.mark.parametrize("end", ["exit", "crash"])
@once
async def test_timers_end_quietly_with_the_value(sim, end, caplog):
    cls = alarms(StatefulEntity[int] if end == "exit" else Entity)
    ref = (await sim.start("a", entities=[cls])).entity(cls, "k")
    await ref.call(cls.arm, 10, 1)
    with suppress(RemoteFault):
        await (ref.call(cls.finish) if end == "exit" else ref.call(cls.arm, -1, 2))
    await ref.call(cls.disarm, None)
    await trio.sleep(20)
    assert not cls.rung
    assert not dropped(caplog)


@Promise("timer-travels")
@once
async def test_a_rejected_turn_loses_no_timer_and_doubles_none(sim):
    class Strict(alarms(DurableEntity[int])):
        @call
        def refuse(self, old, new):
            self.cancel_timer(old)
            self.send_after(20, new)
            raise Rejected("on purpose")

    ref = (await sim.start("a", entities=[Strict], store=STORE)).entity(Strict, "k")
    for number in 1, 2:
        await ref.call(Strict.arm, 10, number)
    for old, new in (1, 1), (2, 3):
        with pytest.raises(Rejected):
            await ref.call(Strict.refuse, old, new)
    await trio.sleep(30)
    assert messages(Strict) == [2, 1, 3]


@Promise("timer-of-init-stays")
@pytest.mark.parametrize("is_rejected", [False, True])
@once
async def test_the_timers_of_a_deleted_state_do_not_travel(sim, is_rejected, caplog):
    class Brief(alarms(DurableEntity[int])):
        @call
        def clear(self):
            self.delete()
            if is_rejected:
                raise Rejected("on purpose")
            self.send_after(20, 2)

    ref, a = await on_a_host_that_can_leave(sim, Brief, STORE)
    await ref.call(Brief.arm, 20, 1)
    with suppress(Rejected):
        await ref.call(Brief.clear)
    await a.shutdown()
    await trio.sleep(30)
    assert messages(Brief) == [1 if is_rejected else 2]
    assert not dropped(caplog)


@once
async def test_an_erased_entity_leaves_no_timer_to_its_successor(sim):
    class Stuck(alarms()):
        @cast
        async def hang(self):
            await trio.sleep_forever()

        @cast
        def arm_anew(self):
            self.send_after(20, 2)

    node = await sim.start("a", entities=[Stuck], store=STORE)
    ref = node.entity(Stuck, "k")
    await ref.call(Stuck.arm, 20, 1)
    await ref.cast(Stuck.hang)
    await ref.cast(Stuck.arm_anew)
    await trio.sleep(0.1)
    await node.erase(Stuck, "k")
    await trio.sleep(30)
    assert messages(Stuck) == [2]


@Promise("timer-of-init-stays")
@once
async def test_a_loop_whose_code_runs_in_terminate_too_stays_single(sim):
    class Flusher(alarms()):
        def handle_info(self, message):
            self.note(message)
            self.send_after(1, message)

        def terminate(self, reason):
            self.handle_info("flush")

    ref, a = await on_a_host_that_can_leave(sim, Flusher)
    await ref.call(Flusher.arm, 1, "flush")
    await a.shutdown()
    Flusher.rung.clear()
    await trio.sleep(10)
    assert len(Flusher.rung) in (10, 11)


@once
async def test_the_log_quotes_no_message_of_a_secret_class(sim, caplog):
    class Vault(alarms()):
        __clusterkit_secret__ = True

        @call
        def keep(self):
            self.send_after(10, {"hunter2": object()})

    ref, a = await on_a_host_that_can_leave(sim, Vault)
    await ref.call(Vault.keep)
    await a.shutdown()
    assert "cannot be sent" in dropped(caplog)
    assert "hunter2" not in caplog.text


@pytest.mark.parametrize("is_set_by_init", [False, True])
@once
async def test_a_move_compares_each_unhashable_message_once(sim, is_set_by_init):
    class Many(alarms()):
        def init(self):
            if is_set_by_init and self.state:
                self.arm_all()

        @call
        def arm_all(self):
            self.state = 1
            for times in range(50):
                self.send_after(10, Ring(times))

    ref, a = await on_a_host_that_can_leave(sim, Many)
    await ref.call(Many.arm_all)
    with patch.object(Ring, "__eq__", autospec=True, side_effect=Ring.__eq__) as equal:
        await a.shutdown()
        await trio.sleep(20)
    assert equal.call_count <= len(Many.rung) == 50


def test_a_transfer_may_lack_timers_and_ignores_damaged_ones():
    whole = Transfer("alarm/k", [b"value"], [], timers=[[1.0, b"message", 5]])
    assert read_transfer([*whole]) == whole
    without = whole._replace(timers=None)
    assert read_transfer([*without]) == without
    for damaged in 1, [1], [[nan, b"", 5]], [[1.0, "text", 5]], [[1.0, b"", -1]]:
        assert read_transfer([*whole._replace(timers=damaged)]) == without
