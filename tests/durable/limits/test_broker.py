"""The brokers of several hosts, with tries that belong to no task."""

from itertools import pairwise

import pytest
import trio

from clusterkit import Limit
from clusterkit.sagas.limits import broker
from clusterkit.store.dialect import LIMIT_TABLES, Dialect
from clusterkit.store.limits.rows import Numbers
from clusterkit.store.setup.preparation import script
from tests.durable.limits.jobs import ENTITIES, two_hosts
from tests.durable.limits.tries import ONE, ask, broker_of, reach, until, use
from tests.durable.tasks.sagas import STORE, Saga, events, once
from tests.marks import few_seeds
from tests.promises import Promise
from tests.store.nodes import node_with, together


@Promise("limit-caps-all-hosts")
@once
async def test_a_slot_is_renewed_and_is_lost_before_another_host_gets_it(sim):
    a, b = await two_hosts(sim)
    first, second = await reach("held", a, 1), await reach("waiting", b, 2)
    await trio.sleep(40)
    assert (first.is_valid, second.state) == (True, "waiting")
    sim.store(STORE).down("a", silent=True)
    await until(lambda: first.state == "lost", 13.6)
    await trio.sleep(1)
    assert second.state == "waiting"
    await until(lambda: second.is_valid, 20)


@Promise("limit-caps-all-hosts")
@once
async def test_a_slot_whose_row_is_gone_is_lost(sim):
    a, _ = await two_hosts(sim)
    slot = await reach("held", a, 1)
    sim.store(STORE).execute("delete from ck_wait")
    await until(lambda: slot.state == "lost", 6)


@once
async def test_only_another_host_grants_a_slot(sim):
    a, b = await two_hosts(sim)
    await reach("held", a, 1)
    slot = await reach("waiting", b, 2)
    [(expires,)] = sim.store(STORE).execute("select max(expires) from ck_wait")
    grants = [[*slot.request.waiter, slot.request.owner, expires]]
    for sender, state in (b, "waiting"), (a, "held"):
        await sender.cast("_entities@b", "grant", grants)
        await trio.sleep(1)
        assert slot.state == state


@Promise("limit-caps-all-hosts")
@once
async def test_a_grant_that_comes_after_its_lease_starts_nothing(sim):
    a, b = await two_hosts(sim)
    await reach("held", a, 1)
    slot = await reach("waiting", b, 2)
    [(expires,)] = sim.store(STORE).execute("select max(expires) from ck_wait")
    await trio.sleep(14)
    broker_of(b).take_grants([[*slot.request.waiter, slot.request.owner, expires], 7])
    await trio.sleep(1)
    assert slot.state == "waiting"


@few_seeds
async def test_lost_answers_leave_no_slot_idle(sim):
    hosts, store = await two_hosts(sim), sim.store(STORE)
    store.lose_answers(0.3)
    with trio.fail_after(14):
        times = await together(
            *(use(hosts[n % 2], n, ONE, str(n % 3)) for n in range(40))
        )
        await until(lambda: not store.execute("select 1 from ck_limit"))
    assert len(set(times)) == 40


@Promise("limit-caps-all-hosts")
@pytest.mark.parametrize("jump", [0, 3600, -3600])
@once
async def test_a_rate_is_used_and_kept_while_the_clock_jumps(sim, jump):
    async def disturb():
        for ahead in (jump, 0):
            await trio.sleep(1.3)
            sim.store(STORE).set_clock(ahead)

    hosts, numbers = await two_hosts(sim), Numbers(rate=50, span=1_000_000)
    _, *times = await together(
        disturb(), *(use(hosts[n % 2], n, numbers) for n in range(300))
    )
    times.sort()
    assert min(b - a for a, b in zip(times, times[50:], strict=False)) > 1
    assert times[-1] - times[0] < (10 if jump else 5.2)


@Promise("limit-caps-all-hosts")
@once
async def test_a_rate_follows_a_skip(sim):
    a, _ = await two_hosts(sim)
    numbers, began = Numbers(rate=1, span=3600 * 10**6), sim.wall()

    async def hour_of(step):
        await use(a, step, numbers)
        return round((sim.wall() - began) / 3600, 2)

    *hours, _ = await together(*map(hour_of, range(4)), sim.skip(86_400))
    assert sorted(hours) == [0, 1, 2, 3]


@once
async def test_a_host_that_stops_gives_its_slots_back(sim):
    a, b = await two_hosts(sim)
    first, second = await reach("held", a, 1), await reach("waiting", b, 2)
    sim.store(STORE).latency(0.2)
    first.close()
    await sim.stop("a")
    await until(lambda: second.is_valid, 7)


@once
async def test_many_limits_share_transactions_and_idle_ones_cost_none(sim):
    a, _ = await two_hosts(sim)
    store, durations = sim.store(STORE), a.store.database().durations["transaction"]
    assert not store.execute("select 1 from sqlite_schema where name = 'ck_limit'")
    before = sum(durations.counts)
    await together(*(use(a, n, ONE, "", f"api {n}") for n in range(1000)))
    await trio.sleep(20)
    assert sum(durations.counts) - before < 15
    assert not broker_of(a).poller._is_running


@pytest.mark.parametrize("url", ["sqlite_url", "postgres_url", "pgbouncer_url"])
async def test_hosts_create_the_tables_at_once_and_lock_in_one_order(request, url):
    url, numbers = request.getfixturevalue(url), Numbers(50, per_key=50, per_host=50)
    async with (
        node_with(url, entities=ENTITIES) as a,
        node_with(url, "b", entities=ENTITIES) as b,
    ):
        uses = [use(a, f"a{n}", numbers, 'é"%\\', str(n)) for n in range(40)]
        uses += [use(b, f"b{n}", numbers, "[]", str(39 - n)) for n in range(40)]
        assert {type(time) for time in await together(*uses)} == {float}
        await until(lambda: not (broker_of(a).is_sending or broker_of(b).is_sending))
        for table in LIMIT_TABLES:
            assert await a.store.database().read(f"select * from ck_{table}") == []


async def test_a_user_without_ddl_is_refused_until_the_tables_exist(postgres, caplog):
    name = postgres.fresh_name()
    grant = f"grant all on all tables in schema {name} to {name};"
    parts = script(Dialect("postgresql", "ck_", name)).split("\n\n")
    role = f"create role {name} login; grant usage on schema {name} to {name}; {grant}"
    postgres.execute("\n".join([*parts[:6], role]))
    url = f"{postgres.url(user=name)}&schema={name}"
    async with node_with(url, entities=ENTITIES) as node:
        await reach("refused", node, 1)
        assert "seventh part" in caplog.text
        postgres.execute(parts[6] + grant)
        await use(node, 1)


@once
async def test_a_new_host_moves_the_queue_of_a_dead_one_without_any_request(sim):
    async def work(_entity, run):
        await run.step("send", saga.effect, "sent", limit=Limit("api", concurrency=1))

    saga = Saga(work)
    await saga.start(sim, begins=False)
    await reach("held", saga.node, 1)
    await saga.call("begin")
    await until(saga.alarms)
    await saga.kill()
    await saga.end(within=20)
    assert saga.calls == ["sent"]


@once
async def test_a_waiting_step_whose_row_is_gone_asks_again(sim, monkeypatch):
    monkeypatch.setattr(broker, "ASK_AGAIN", 5)
    a = await sim.start("a", entities=ENTITIES, store=STORE)
    first, second = await reach("held", a, 1), await reach("waiting", a, 2)
    for _ in range(2):
        sim.store(STORE).execute("delete from ck_wait where holder = 0")
        await trio.sleep(6)
    first.close()
    await until(lambda: second.is_valid, 1)


@once
async def test_an_offer_goes_to_the_latest_try_of_a_step(sim):
    a = await sim.start("a", entities=ENTITIES, store=STORE)
    await reach("held", a, 1)
    former, latest = await reach("waiting", a, 2), await reach("waiting", a, 2)
    former.close()
    assert broker_of(a).offer(latest.request.waiter)
    latest.close()
    assert not broker_of(a).offer(latest.request.waiter)


@once
async def test_a_rate_lets_a_step_start_on_time_between_two_polls(sim):
    a = await sim.start("a", entities=ENTITIES, store=STORE)
    numbers = Numbers(rate=1, span=10_300_000)
    times = [await use(a, step, numbers) for step in range(18)]
    assert all(10.3 <= later - first < 10.5 for first, later in pairwise(times))


@once
async def test_the_span_of_a_rate_begins_while_the_try_still_runs(sim):
    a, b = await two_hosts(sim)
    numbers = Numbers(rate=1, span=2_000_000)
    first = await reach("held", a, 1, numbers)
    first.start()
    second = await reach("waiting", b, 2, numbers)
    await until(lambda: second.is_valid, 4)
    assert first.is_valid


@once
async def test_a_restarted_host_gives_back_the_grant_for_a_try_that_it_has_lost(sim):
    a, b = await two_hosts(sim)
    first = await reach("held", a, 1)
    await reach("waiting", b, 2)
    third = await reach("waiting", a, 3)
    await sim.crash("b")
    await sim.restart("b")
    await sim.converged()
    await trio.sleep(2)
    first.close()
    await until(lambda: third.is_valid, 3)  # well within a lease


@once
async def test_a_grant_does_not_keep_a_try_in_line_that_has_just_left(sim):
    a, store = await sim.start("a", entities=ENTITIES, store=STORE), sim.store(STORE)
    await reach("held", a, 1)
    slot = await reach("waiting", a, 2)
    [(expires,)] = store.execute("select max(expires) from ck_wait")
    slot.close()
    broker_of(a).take_grants([[*slot.request.waiter, slot.request.owner, expires]])
    await trio.sleep(1)
    assert store.execute("select step from ck_wait") == [("1",)]


@once
async def test_an_offer_is_repeated_until_its_entity_starts(sim, caplog):
    class Fragile(ENTITIES[0], kind="order"):
        async def init(self):
            if not events(caplog, "limits_wait"):
                raise OSError

    a = await sim.start("a", entities=[Fragile], store=STORE)
    first, second = await reach("held", a, 1), await reach("waiting", a, 2)
    second.close(keeps_place=True)
    third = await reach("waiting", a, 3)
    first.close()
    await until(lambda: third.is_valid, 10)
    assert events(caplog, "limits_wait")[0].fields["entity"] == "order/k"


@Promise("limit-caps-all-hosts")
@once
async def test_a_renewal_that_is_answered_too_late_revives_no_slot(sim):
    a, store = await sim.start("a", entities=ENTITIES, store=STORE), sim.store(STORE)
    states = []
    slot = ask(a, 1, on_change=lambda: states.append(slot.state))
    await until(lambda: slot.is_valid)
    store.down()
    await until(lambda: slot.state == "lost", 14)
    store.execute("update ck_wait set expires = expires + 60000000")
    store.up()
    await until(lambda: not broker_of(a).is_sending)
    assert states == ["held", "lost"]


@once
async def test_a_stop_does_not_wait_for_a_store_that_refuses_a_slot(sim, caplog):
    a, store = await sim.start("a", entities=ENTITIES, store=STORE), sim.store(STORE)
    slot, limits = await reach("held", a, 1), broker_of(a)
    store.execute(
        "create trigger t before delete on ck_wait begin select raise(abort, 'no'); end"
    )
    slot.close()
    await sim.stop("a")
    [warning] = events(caplog, "limits_wait", "store_not_drained")
    assert warning.event == "limits_wait"
    limits.visit("api")
    assert not limits.is_sending
    assert store.execute("select step from ck_wait") == [("1",)]


@once
async def test_an_uncertain_grant_for_an_unknown_try_costs_no_transaction(sim):
    limits = broker_of(await sim.start("a", entities=ENTITIES, store=STORE))
    for expires, is_sending in (0, False), (1, True):
        limits.take_grants([["order", "k", 1, "send", "api", 7, expires]])
        assert limits.is_sending is is_sending


@once
async def test_a_slot_that_loses_its_lease_and_its_row_is_lost_once(sim):
    a, store = await sim.start("a", entities=ENTITIES, store=STORE), sim.store(STORE)
    slot = await reach("held", a, 1)
    store.down()
    await until(lambda: slot.state == "lost", 14)
    store.execute("delete from ck_wait")
    store.up()
    await until(lambda: not broker_of(a).is_sending)
    assert (slot.state, store.execute("select 1 from ck_wait")) == ("lost", [])


@Promise("limit-caps-all-hosts")
@pytest.mark.parametrize(
    ("jump", "ahead"), [(0, 0), (60, 0), (-60, pytest.approx(60, abs=0.1))]
)
@once
async def test_a_start_counts_from_the_later_side_of_a_jump(sim, jump, ahead):
    a, store = await sim.start("a", entities=ENTITIES, store=STORE), sim.store(STORE)
    numbers = Numbers(1, rate=9, span=100_000_000)
    slots = [ask(a, step, numbers) for step in range(3)]
    await trio.sleep(0.5)
    store.set_clock(jump)
    for slot in slots[:2]:  # the first one reveals the jump
        slot.close()
        await trio.sleep(2)
        query = (
            "select (json_extract(data, '$[2][#-1][0]') - moved) / 1e6 from ck_limit"
        )
        assert store.execute(query) == [(ahead,)]


@once
async def test_a_host_shows_no_old_figures_in_an_outage_and_polls_on(sim):
    a, store = await sim.start("a", entities=ENTITIES, store=STORE), sim.store(STORE)
    await use(a, 1, Numbers(rate=1, span=1000 * 10**6))
    await until(lambda: broker_of(a).busiest, 6)
    store.down()
    await until(lambda: not broker_of(a).busiest, 20)
    await trio.sleep(20)
    store.up()
    await until(lambda: broker_of(a).busiest, 8)


@Promise("limit-caps-all-hosts")
@pytest.mark.parametrize(
    ("options", "state"), [({}, "waiting"), ({"is_used": False}, "held")]
)
@once
async def test_a_returned_slot_uses_up_the_rate_unless_it_was_unused(
    sim, options, state
):
    a = await sim.start("a", entities=ENTITIES, store=STORE)
    numbers = Numbers(rate=1, span=100_000_000)
    first, second = await reach("held", a, 1, numbers), ask(a, 2, numbers)
    first.close(**options)
    first.close()
    await trio.sleep(0.5)
    assert (first.state, first.is_valid, second.state) == ("closed", False, state)


@once
async def test_a_try_that_leaves_before_it_hears_of_its_slot_uses_up_no_rate(sim):
    a, store = await sim.start("a", entities=ENTITIES, store=STORE), sim.store(STORE)
    numbers = Numbers(rate=1, span=100_000_000)
    store.latency(0.2)
    first, second = ask(a, 1, numbers), ask(a, 2, numbers)
    await trio.sleep(0.1)
    first.close()
    await until(lambda: second.is_valid, 3)
