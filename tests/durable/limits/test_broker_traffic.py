"""What a broker sends to the store, and when."""

from itertools import pairwise
from typing import NamedTuple

import pytest
import trio

from clusterkit.errors import StoreDown, StoreError
from clusterkit.sagas.limits import broker, offers, poller
from clusterkit.store.limits.rows import Numbers
from clusterkit.store.limits.transaction import due_within, serve
from tests.durable.limits.jobs import ENTITIES, two_hosts
from tests.durable.limits.tries import ONE, ask, broker_of, reach, until, use
from tests.durable.tasks.sagas import STORE, events, once
from tests.promises import Promise


class Batch(NamedTuple):
    at: float
    requests: list[str]


def record_batches(monkeypatch):
    """Return a list that gets the transactions of all brokers."""

    def spy(transaction, batch, *rest):
        names = [f"{r.action} {r.waiter.step}" for some in batch.values() for r in some]
        seen.append(Batch(trio.current_time(), names))
        return serve(transaction, batch, *rest)

    seen = []
    monkeypatch.setattr(broker, "serve", spy)
    return seen


async def host(sim):
    return await sim.start("a", entities=ENTITIES, store=STORE)


def times_of(request, batches):
    return [batch.at for batch in batches if request in batch.requests]


def pauses(times):
    return [round(later - first, 1) for first, later in pairwise(times)]


@once
async def test_a_slot_is_renewed_at_the_first_tick_after_four_seconds(sim, monkeypatch):
    batches = record_batches(monkeypatch)
    a = await host(sim)
    for step in (1, 3):  # the second time after a rest
        first = await reach("held", a, step, Numbers(2))
        await trio.sleep(0.5)
        second = await reach("held", a, step + 1, Numbers(2))
        await trio.sleep(6)
        times = [times_of(f"{verb} {step + 1}", batches) for verb in ("ask", "renew")]
        assert pauses(times[0] + times[1]) == [4.5]
        first.close()
        second.close()
        await trio.sleep(2)
    assert repr(broker_of(a)) == "<Broker slots=0 held=0>"


@Promise("limit-caps-all-hosts")
@once
async def test_a_slot_is_lost_one_and_a_half_seconds_before_its_lease_ends(
    sim, monkeypatch
):
    batches = record_batches(monkeypatch)
    slot = await reach("held", await host(sim), 1)
    sim.store(STORE).down()
    await trio.sleep_until(batches[0].at + 13.49)
    assert slot.is_valid
    await trio.sleep_until(slot.deadline)
    assert not slot.is_valid
    await trio.sleep_until(batches[0].at + 13.51)
    assert repr(slot) == "<Slot of 'api' lost>"


@Promise("limit-caps-all-hosts")
@pytest.mark.parametrize(("left", "state"), [(6.2, "waiting"), (6.3, "held")])
@once
async def test_a_grant_counts_only_with_time_to_renew_it(sim, left, state):
    a = await host(sim)
    await reach("held", a, 1)
    slot = await reach("waiting", a, 2)
    [(expires,)] = sim.store(STORE).execute("select max(expires) from ck_wait")
    await trio.sleep(15 - left)
    broker_of(a).take_grants([[*slot.request.waiter, slot.request.owner, expires]])
    assert slot.state == state


@once
async def test_a_waiting_step_asks_again_every_five_minutes(sim, monkeypatch):
    batches = record_batches(monkeypatch)
    a, daily = await host(sim), Numbers(rate=1, span=86_400 * 10**6)
    await use(a, 1, daily)
    await trio.sleep(2)
    await reach("waiting", a, 2, daily)
    await trio.sleep(605)
    assert pauses(times_of("ask 2", batches)) == pytest.approx([300, 300], abs=0.1)


@once
async def test_a_flood_of_new_steps_delays_no_request_about_a_slot(sim, monkeypatch):
    batches = record_batches(monkeypatch)
    a, numbers = await host(sim), Numbers(3)
    limits = broker_of(a)
    renewed, used, unused = [await reach("held", a, n, numbers) for n in "abc"]
    offered, unsure, gone, left = [
        await reach("waiting", a, n, numbers) for n in "defg"
    ]
    await trio.sleep(0.1)
    batches.clear()
    for n in range(201):
        ask(a, n, ONE, "", "flood")
    left.close()
    limits.send(renewed.request)
    used.close()
    unused.close(is_used=False)
    limits.offer(offered.request.waiter)
    offered.close()
    gone.close()
    for slot, expires in (unsure, 0), (gone, 1):
        limits.take_grants([[*slot.request.waiter, slot.request.owner, expires]])
    await trio.sleep(0.5)
    urgent = ["renew a", "leave b", "leave c", "leave d", "ask e", "leave f"]
    assert batches[0].requests == urgent + [f"ask {n}" for n in range(200)]
    assert sorted(batches[1].requests) == ["ask 200", "leave g"]


@once
async def test_only_the_steps_that_join_a_long_line_wait_for_a_common_batch(sim):
    async def is_delayed(step, key=""):
        began = trio.current_time()
        slots.append(await reach("waiting", a, step, ONE, key))
        seconds = trio.current_time() - began
        assert seconds < 0.07
        return seconds > 0.04

    a, slots = await host(sim), []
    await reach("held", a, 0)
    await trio.sleep(0.5)  # the first poll lets the front of each line ask again
    assert [await is_delayed(step) for step in "abcd"] == [False, False, True, True]
    await trio.sleep(0.06)
    assert [await is_delayed(step) for step in "ef"] == [False, True]
    slots[0].close()
    assert broker_of(a).is_sending
    await trio.sleep(0.02)
    assert not await is_delayed("g", "another key")


@pytest.mark.parametrize(("gap", "count"), [(0.005, 1), (0.2, 2)])
@once
async def test_short_steps_of_a_long_line_return_their_slots_together(
    sim, monkeypatch, gap, count
):
    batches = record_batches(monkeypatch)
    a = await host(sim)
    sim.store(STORE).latency(0.02)
    first, *_ = slots = [ask(a, step, Numbers(2)) for step in range(6)]
    while not first.is_valid:
        await trio.sleep(0.001)
    first.close()
    await trio.sleep(gap)
    slots[1].close()
    await trio.sleep(0.5)
    assert len({*times_of("leave 0", batches), *times_of("leave 1", batches)}) == count


@once
async def test_a_refused_batch_is_tried_each_second_and_logged_every_ten(
    sim, monkeypatch, caplog
):
    batches = record_batches(monkeypatch)
    slot, store = await reach("held", await host(sim), 1), sim.store(STORE)
    caplog.clear()
    store.latency(0.001)
    store.execute(
        "create trigger t before delete on ck_wait begin select raise(abort, 'no'); end"
    )
    slot.close()
    await trio.sleep(11.5)
    assert pauses(times_of("leave 1", batches)) == [1] * 11
    lines = events(caplog, "limits_wait")
    assert [line.fields.get("more") for line in lines] == [None, 9]
    store.execute("drop trigger t")
    await until(lambda: not store.execute("select 1 from ck_wait"), 1)


@once
async def test_steps_are_refused_once_the_tables_are_dropped(sim):
    a = await host(sim)
    await use(a, 1)
    await trio.sleep(0.5)
    for table in "wait", "limit_line", "limit":
        sim.store(STORE).execute(f"drop table ck_{table}")
    with trio.fail_after(2):
        await reach("refused", a, 2)


@pytest.mark.parametrize(
    ("error", "states"), [(StoreError, ["refused"]), (StoreDown, ["held"])]
)
@once
async def test_an_outage_at_the_first_use_refuses_no_step(
    sim, monkeypatch, error, states
):
    def refuse(*_, **__):
        raise error("no tables")

    a, seen = await host(sim), []
    with monkeypatch.context() as patch:
        patch.setattr(broker, "prepare_addition", refuse)
        slot = ask(a, 1, on_change=lambda: seen.append(slot.state))
        await trio.sleep(0.5)
    await trio.sleep(2)
    assert seen == states


@once
async def test_each_grant_for_another_host_is_sent_once(sim, monkeypatch):
    monkeypatch.setattr(offers, "MAX_KEYS", 2)
    (a, b), messages = await two_hosts(sim), []
    held = [await reach("held", a, step, Numbers(3)) for step in "abc"]
    for step in "def":
        await reach("waiting", b, step, Numbers(3))
    monkeypatch.setattr(broker_of(b), "take_grants", messages.append)
    for slot in held:
        slot.close()
    await trio.sleep(0.5)
    assert [[grant[3] for grant in some] for some in messages] == [["d", "e"], ["f"]]
    assert all(grant[6] for some in messages for grant in some)


@once
async def test_a_host_polls_every_five_seconds_while_a_limit_is_busy(sim, monkeypatch):
    def spy(*arguments):
        polls.append(trio.current_time())
        return due_within(*arguments)

    polls = []
    monkeypatch.setattr(poller, "due_within", spy)
    a = await host(sim)
    for step in (1, 2):
        await trio.sleep(6)
        assert not polls
        await use(a, step, Numbers(rate=1, span=16_000_000))
        await trio.sleep(15)
        assert [limit["name"] for limit in broker_of(a).busiest] == ["api"]
        await trio.sleep(12)
        assert ({*pauses(polls[1:])}, broker_of(a).busiest) == ({5}, [])
        polls.clear()


@once
async def test_a_limit_is_visited_only_when_it_is_due(sim, monkeypatch):
    batches = record_batches(monkeypatch)
    a = await host(sim)
    began = await use(a, 1, Numbers(rate=1, span=17_300_000))
    await trio.sleep(30)
    assert {round(at - began, 1) for at, requests in batches if not requests} == {17.3}
    assert not sim.store(STORE).execute("select 1 from ck_limit")


@once
async def test_a_host_visits_a_limit_when_a_lease_may_end(sim, monkeypatch):
    batches = record_batches(monkeypatch)
    await reach("held", await host(sim), 1)
    await trio.sleep(14)
    assert all(batch.requests for batch in batches)
    await trio.sleep(1.1)
    assert round(batches[-1].at - batches[0].at, 1) == 15


async def offer_to(sim, monkeypatch, answer):
    """Offer a slot to an entity that gives this answer; return the times of the calls."""

    async def wake(*_):
        times.append(trio.current_time())
        return answer

    a, times = await host(sim), []
    slot = await reach("held", a, 1)
    await trio.sleep(0.5)
    monkeypatch.setattr(a._runtime, "call", wake)
    slot.close(keeps_place=True)
    return times


@pytest.mark.parametrize(("answer", "rows"), [(True, [("delivered",)]), (False, [])])
@once
async def test_only_a_declined_offer_is_stored_at_once(sim, monkeypatch, answer, rows):
    times, query = await offer_to(sim, monkeypatch, answer), "select state from ck_wait"
    await trio.sleep(0.03)
    assert sim.store(STORE).execute(query) == [("offered",)] * answer
    await trio.sleep(0.04)
    assert (sim.store(STORE).execute(query), len(times)) == (rows, 1)


@once
async def test_an_open_offer_is_repeated_each_second_of_its_lease(sim, monkeypatch):
    times = await offer_to(sim, monkeypatch, None)
    await trio.sleep(14.5)
    assert pauses(times) == [1] * 14
    await trio.sleep(1)
    times.clear()
    await trio.sleep(3)
    assert pauses(times) == [1, 1]  # only those of the next offer


@Promise("limit-caps-all-hosts")
@once
async def test_a_grant_whose_transaction_has_failed_starts_nothing(sim, monkeypatch):
    async def fail_once(work):
        def undone(transaction):
            work(transaction)
            raise StoreError("no commit")

        monkeypatch.undo()
        await a.store.database().transact(undone)

    a, b = await two_hosts(sim)
    await use(a, 1)
    await trio.sleep(0.5)
    monkeypatch.setattr(a.store.database(), "transact", fail_once)
    slot = ask(a, 2)
    await trio.sleep(0.5)
    await reach("held", b, 3)
    await trio.sleep(1)
    assert slot.state == "waiting"
