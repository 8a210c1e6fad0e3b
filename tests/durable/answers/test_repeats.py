"""A caller repeats a durable call, and its errors tell what has become of it."""

from __future__ import annotations

import math
from itertools import repeat

import pytest
import trio

from clusterkit import Config, DurableEntity, call, create_client
from clusterkit.aio.web.statuses import status_of
from clusterkit.errors import (
    ActorDown,
    BadArguments,
    CallTimeout,
    DecodeError,
    MailboxFull,
    NewerState,
    NodeDown,
    NoSuchHandler,
    NotSaved,
    Rejected,
    RemoteFault,
)
from clusterkit.names import OWNER
from clusterkit.runtime.send.durable_calls import DurableKinds
from clusterkit.runtime.send.entity_router import LOCATE
from clusterkit.testing import simulated
from clusterkit.testing.recording import MomentKind
from clusterkit.wire.durable_call import LINGER, LONGEST_CALL, WrongTime
from tests.durable.diaries import in_order
from tests.durable.tills import (
    STORE,
    Money,
    PlainTill,
    Seen,
    Short,
    Till,
    cluster,
    key_at,
    script,
)
from tests.promises import Promise
from tests.waiting import until

once = simulated(seeds=[0])
DAY = 86_400


def always(error):
    return repeat(error, 10_000)


def client_of(sim, node, **options):
    platform = sim.platform("client")
    return create_client(
        "client", nodes=[node.address], cookie="simulated", platform=platform, **options
    )


@Promise("durable-call-once")
@Promise("durable-call-retried")
@pytest.mark.parametrize(
    ("names", "silent", "most"), [("ab", False, 2.3), ("ab", True, 5.0)]
)
@once
async def test_the_crash_of_a_host_is_a_pause(sim, names, silent, most):
    web, a, _ = await cluster(sim, names)
    key = key_at(web, "a")
    async with client_of(sim, a) as client, trio.open_nursery() as nursery:
        assert await client.entity(Till, key).call(Till.add, 1) == 1
        nursery.start_soon(client.entity(Till, key).call, Till.add_slowly, 0.1)
        await trio.sleep(0.05)
        await sim.crash("a", silent=silent)
        began = sim.now
        await web.call(f"till/{key}", "add", 1)
        assert sim.now - began < most
    assert await web.entity(Till, key).call(Till.add, 0) == 3


@Promise("durable-call-retried")
@once
async def test_a_client_waits_for_the_restart_of_its_only_node(sim):
    a = await sim.start("a", entities=[Till], store=STORE)
    async with client_of(sim, a) as client, trio.open_nursery() as nursery:
        assert await client.call("till/k", "add", 1) == 1
        await sim.crash("a")
        await trio.sleep(5)
        nursery.start_soon(client.call, "till/k", "add", 1)
        nursery.start_soon(client.entity(Till, "k").call, Till.add, 1)
        await trio.sleep(15)
        a = await sim.restart("a")
    assert await a.call("till/k", "add", 0) == 3


@Promise("durable-call-retried")
@once
async def test_a_kind_stays_durable_while_it_has_no_host(sim):
    web, _ = await cluster(sim, "a")
    await sim.stop("a")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(web.call, "till/k", "add", 1)
        await trio.sleep(20)
        await sim.restart("a")
    assert await web.call("till/k", "add", 0) == 1


@Promise("durable-call-once", "durable-call-retried")
@once
async def test_every_way_to_an_entity_is_a_durable_call(sim):
    web, a = await cluster(sim, "a")
    travelled = await web.entity(Till, "k").call(Till.me)
    heads = script(a, *[NotSaved("lost"), None] * 5)
    async with client_of(sim, web) as client:
        assert await client.call("till/k", "add", 1) == 1
    assert await travelled.call(PlainTill.add, 1) == 2
    assert await web.proxy(Till, "till", key="k").add(1) == 3
    assert await web.call("till/k", "add", cents=1) == 4
    tools = web._runtime.for_tools  # what sends for `cluster-cli call`
    assert await tools.call(OWNER, "till/k", "add", [1], {}, 5.0) == 5
    assert await web.call("till/k", LOCATE) == "a"  # the node's own events are plain
    assert [head.is_repeat for head in heads] == [False, True] * 5
    assert len({(head.caller, head.number) for head in heads}) == 5


@Promise("durable-call-once")
@once
async def test_the_floor_is_the_lowest_number_awaited_from_that_entity(sim):
    web, a = await cluster(sim, "a")
    heads, till = script(a), web.entity(Till, "k")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(till.call, Till.add_slowly, 1)
        await trio.sleep(0.1)
        await web.entity(Till, "other").call(Till.add, 1)
        await till.call(Till.add, 1)
    with trio.move_on_after(0.1):
        await till.call(Till.add_slowly, 1)
    with pytest.raises(Short):
        await till.call(Till.add, -100)
    with pytest.raises(CallTimeout):
        await till.within(0.1).call(Till.add_slowly, 1)
    await till.call(Till.add, 1)
    assert [head.number for head in heads] == [1, 2, 3, 4, 5, 6, 7]
    assert [head.low_water_mark for head in heads] == [1, 2, 1, 4, 5, 6, 7]
    assert web._runtime.durable._awaited == {}


@Promise("durable-call-retried")
@pytest.mark.parametrize(("within", "seconds"), [(None, 12), (2, 2)])
@once
async def test_the_deadline_is_that_of_within_or_a_setting(sim, within, seconds):
    a = await sim.start(
        "a", entities=[Till], store=STORE, config=Config(durable_timeout=12)
    )
    till = a.entity(Till, "k") if within is None else a.entity(Till, "k").within(within)
    began = sim.now
    with pytest.raises(CallTimeout, match=f"within {seconds:g} s, so it has taken eff"):
        await till.call(Till.add_slowly, 2 * seconds)
    assert sim.now - began == pytest.approx(seconds)


@Promise("durable-call-retried")
@once
async def test_no_call_is_repeated_for_more_than_an_hour(sim):
    web, a = await cluster(sim, "a")
    heads = script(a)
    await web.entity(Till, "k").within(math.inf).call(Till.add, 1)
    end = sim.platform("a").wall_clock() + LONGEST_CALL + LINGER
    assert heads[0].end / 1000 == pytest.approx(end, abs=1)


@Promise("durable-call-once")
@once
async def test_calls_that_outlast_a_try_succeed_once(sim):
    web, _ = await cluster(sim, "a")
    till = web.entity(Till, "k")
    assert await till.call(Till.add_slowly, 12) == 1

    patient = await sim.start("p", seeds=[web.address], config=Config(call_timeout=60))

    async def keep_busy():
        while True:
            await patient.entity(Till, "k").call(Till.add_slowly, 2)

    async with trio.open_nursery() as nursery:
        for _ in range(4):  # each call waits for longer than a try in the mailbox
            nursery.start_soon(keep_busy)
        await trio.sleep(5)
        assert await till.call(Till.add, 1000) // 1000 == 1
        nursery.cancel_scope.cancel()


@Promise("durable-call-retried")
@Promise("unknown-once-or-never")
@pytest.mark.parametrize(
    "error",
    [
        MailboxFull("full"),
        RemoteFault("KeyError"),
        Rejected("guard"),
        BadArguments("x"),
    ],
    ids=lambda error: error.code,
)
@once
async def test_only_a_turn_settles_a_call_in_doubt(sim, error):
    web, a = await cluster(sim, "a")
    till = web.entity(Till, "k")
    script(a, error, ActorDown("down"), error, None, NotSaved("lost"), *always(error))
    with pytest.raises(type(error)):
        await till.call(Till.add, 1)
    assert await till.call(Till.add, 1) == 1
    with pytest.raises(
        CallTimeout, match=f"once or never; last, {type(error).__name__}"
    ):
        await till.within(3).call(Till.add, 1)


@Promise("durable-call-once")
@once
async def test_the_errors_of_a_turn_settle_a_call_in_doubt(sim):
    web, a = await cluster(sim, "a")
    script(a, *[NotSaved("lost"), None] * 4)
    for event, args, error in [
        ("add", [-1], Short),
        ("crash", [], RemoteFault),
        ("add", [], BadArguments),
        ("nothing", [], NoSuchHandler),
    ]:
        with pytest.raises(error) as raised:
            await web.call("till/k", event, *args, timeout=1)
        assert (raised.value.to, raised.value.event) == ("till/k", event)
        assert "_turn" not in str(raised.value)


@Promise("durable-call-retried")
@pytest.mark.parametrize(
    "error",
    [NewerState("2"), RemoteFault("DecodeError"), RemoteFault("StoreDown")],
    ids=str,
)
@once
async def test_a_failed_load_is_repeated_until_the_deadline(sim, error):
    web, a = await cluster(sim, "a")
    heads = script(a, error, error, None, *always(error))
    assert await web.call("till/k", "add", 1) == 1
    began = sim.now
    with pytest.raises(type(error)):  # nothing has run, so it is no timeout
        await web.call("till/k", "add", 1)
    assert sim.now - began == pytest.approx(30, abs=0.1)
    assert not any(head.is_repeat for head in heads)
    assert len(heads) < 80


@once
async def test_an_answer_that_cannot_be_decoded_is_no_crash(sim):
    web, a = await cluster(sim, "a")
    script(a, RemoteFault("Undecodable", "Receipt is not registered"))
    with pytest.raises(DecodeError, match=r"may have taken effect.*Receipt"):
        await web.call("till/k", "add", 1)


@Promise("durable-call-retried")
@once
async def test_a_handler_that_ends_its_process_kills_four_hosts(sim):
    struck, strikes = trio.open_memory_channel(10)

    class Deadly(DurableEntity[Money], kind="till"):
        @call
        async def strike(self) -> None:
            struck.send_nowait(self.node.name)
            await trio.sleep_forever()

    async def kill():
        async for name in strikes:
            await sim.crash(name)

    web, *_ = await cluster(sim, "abcde", Deadly)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(kill)
        with pytest.raises(NodeDown, match="4 tries have lost their host") as raised:
            await web.entity(Deadly, "k").within(100).call(Deadly.strike)
        nursery.cancel_scope.cancel()
    assert raised.value.outcome == "unknown"
    assert len(sim.nodes) == 2


@Promise("durable-call-once")
@Promise("durable-call-retried")
@pytest.mark.parametrize(("end", "times"), [("crash", 3), ("stop", 2)])
@once
async def test_a_call_outlasts_three_crashes_or_deploys(sim, end, times):
    async def restart():
        for n in range(1, times + 1):
            await until(lambda n=n: len(runs) == n)
            await getattr(sim, end)("a")
            await sim.restart("a")

    class Slow(Till, kind="till"):
        @call
        async def outlast(self) -> int:
            runs.append(self.message_id)
            if len(runs) <= times:
                await trio.sleep_forever()
            return self.add(1)

    runs = []
    web, _ = await cluster(sim, "a", Slow)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(restart)
        assert await web.entity(Slow, "k").within(200).call(Slow.outlast) == 1
    assert runs == runs[:1] * (times + 1)


@Promise("durable-call-retried")
@Promise("unknown-once-or-never")
@pytest.mark.parametrize("seconds", [28, 31])
@once
async def test_a_call_outlasts_an_outage_that_ends_within_30_seconds(sim, seconds):
    async def outage():
        sim.store(STORE).down()
        await trio.sleep(seconds)
        sim.store(STORE).up()

    till = (await sim.start("a", entities=[Till], store=STORE)).entity(Till, "k")
    await till.call(Till.add, 1)
    _, found = await in_order(outage(), till.call(Till.add, 1))
    if seconds < 30:
        assert found == await till.call(Till.add, 0) == 2
    else:
        assert (type(found), found.outcome) == (CallTimeout, "unknown")
        assert await till.call(Till.add, 0) in {1, 2}


@Promise("durable-call-retried")
@once
async def test_a_host_that_restarts_counts_each_time(sim):
    async def restart():
        for _ in range(5):
            await trio.sleep(5)
            await sim.crash("a")
            await sim.restart("a")

    _, a = await cluster(sim, "a")
    async with client_of(sim, a) as client, trio.open_nursery() as nursery:
        nursery.start_soon(restart)
        with pytest.raises(NodeDown, match="4 tries have lost their host"):
            await client.entity(Till, "k").within(100).call(Till.add_slowly, 20)


@Promise("durable-call-retried")
@once
async def test_a_link_that_breaks_again_and_again_is_no_host_that_dies(sim):
    async def break_link():
        for _ in range(8):
            await trio.sleep(2)
            sim.network.abort("client", "a")

    _, a = await cluster(sim, "a")
    async with client_of(sim, a) as client, trio.open_nursery() as nursery:
        nursery.start_soon(break_link)
        till = client.entity(Till, "k").within(100)
        assert await till.call(Till.add_slowly, 20) == 1


@Promise("durable-call-once")
@pytest.mark.parametrize("ahead", [DAY, -DAY, -1e10, 1e10])
@once
async def test_a_caller_corrects_its_clock_by_that_of_the_store(sim, ahead):
    web, a = await cluster(sim, "a")
    sim.set_clock("web", ahead)
    heads = script(a)
    for n in (1, 2, 3):
        assert await web.call("till/k", "add", 1) == n
    assert len(heads) == 4
    end = sim.platform("a").wall_clock() + 30 + LINGER
    assert heads[-1].end / 1000 == pytest.approx(end, abs=5)


@Promise("durable-call-once")
@Promise("unknown-once-or-never")
@once
async def test_a_call_in_doubt_gets_no_new_end_after_its_own(sim):
    web, a = await cluster(sim, "a")
    tomorrow = WrongTime(int((sim.platform("a").wall_clock() + DAY) * 1000))
    heads = script(a, NotSaved("lost"), tomorrow)
    with pytest.raises(NodeDown, match="once or never") as raised:
        await web.call("till/k", "add", 1)
    assert (raised.value.outcome, len(heads)) == ("unknown", 2)


@Promise("failed-call-changes-nothing")
@Promise("unknown-once-or-never")
@once
async def test_the_end_of_the_caller_leaves_a_call_in_doubt(sim):
    web, _ = await cluster(sim, "a")

    async def call_slowly():
        with pytest.raises(NodeDown) as raised:
            await web.entity(Till, "k").call(Till.add_slowly, 25)
        assert raised.value.outcome == "unknown"

    async with trio.open_nursery() as nursery:
        nursery.start_soon(call_slowly)
        await trio.sleep(1)
        await sim.stop("web")
    assert sim.now < 25


@Promise("durable-call-once")
@once
async def test_a_repeat_on_the_same_node_has_the_first_arguments(sim):
    a = await sim.start("a", entities=[Till], store=STORE)
    a._runtime.copies = False  # as outside of the simulator
    till, store = a.entity(Till, "k"), sim.store(STORE)
    await till.call(Till.add, 1)
    store.down()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(till.call, Till.sign, notes := ["a"])
        await trio.sleep(10)
        store.up()
    assert notes == ["a"]


@once
async def test_a_cycle_of_calls_is_named_by_its_handlers(sim):
    web, *_ = await cluster(sim)
    x, y = key_at(web, "a"), key_at(web, "b")
    cycle = f"till/{x} calls till/{y} ask, till/{y} calls till/{x} add"
    with pytest.raises(CallTimeout, match=cycle):
        await web.entity(Till, x).within(12).call(Till.ask, y, x)


@once
async def test_middleware_and_diagrams_show_the_handler(sim):
    web, a = await cluster(sim, "a", middleware=[seen := Seen()])
    script(a, NotSaved("lost"))
    await web.call("till/k", "add", 2)
    with pytest.raises(Short):
        await web.call("till/k", "add", -3)
    assert seen.messages == [
        ("call", "add", 2, NotSaved),
        ("call", "add", 2),
        ("call", "add", -3, Short),
    ]
    moments = sim.recording.moments
    assert [m.text for m in moments if m.kind is MomentKind.ANSWER] == [
        "till/k.add(2) = 2",
        "till/k.add(-3) with Short: 2",
    ]
    assert not any(m.kind is MomentKind.ERROR and "Short" in m.text for m in moments)


# Hosts of the release before


@Promise("neighbouring-releases-cooperate")
@once
async def test_a_plain_host_gets_one_plain_call(sim):
    web, a = await cluster(sim, "a", PlainTill)
    heads, till = script(a), web.entity(Till, "k")
    assert await till.call(Till.add_slowly, 7) == 1
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sim.crash, "a")
        with pytest.raises(NodeDown) as raised:
            await till.call(Till.add_slowly, 1)
    assert (raised.value.outcome, heads) == ("unknown", [])


@once
async def test_a_client_with_outdated_announcements_falls_back_after_a_refusal(sim):
    web, a = await cluster(sim, "a", PlainTill)
    heads = script(a)
    async with client_of(sim, web) as client:
        await client.call("till/k", "add", 1)
        client._runtime.durable.learn({"a": DurableKinds(frozenset({"till"}), "")})
        assert await client.entity(Till, "k").call(Till.add, 1) == 2
        assert len(heads) == 1
        with pytest.raises(NodeDown, match="not a DurableEntity"):
            await client.entity(Till, "k").idempotent("x").within(3).call(Till.add, 1)
    assert await a.call("till/k", "add", 0) == 2


@Promise("failed-call-changes-nothing")
@Promise("neighbouring-releases-cooperate")
@once
async def test_keys_posts_and_repeats_wait_for_a_durable_host(sim):
    web, a = await cluster(sim, "a")
    till, seeds = web.entity(Till, "k"), [web.address]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(till.call, Till.add_slowly, 1)
        await trio.sleep(0.5)
        await sim.crash("a")
        a = await sim.start("a", seeds=seeds, entities=[PlainTill], store=STORE)
        await trio.sleep(3)
        nursery.start_soon(till.idempotent("x").call, Till.add, 10)
        nursery.start_soon(till.post, Till.tip, 100)
        with pytest.raises(
            NodeDown, match="not a DurableEntity on its host a"
        ) as raised:
            await till.within(5).post(Till.tip, 1000)
        assert raised.value.outcome == "not sent"
        assert await a.call("till/k", "add", 0) == 0
        await sim.stop("a")
        await sim.start("a", seeds=seeds, entities=[Till], store=STORE)
    await trio.sleep(3)
    assert await till.call(Till.add, 0) == 111


@Promise("failed-call-changes-nothing")
@pytest.mark.parametrize("seconds", [1, 7])
@pytest.mark.parametrize("till", [Till, PlainTill])
@once
async def test_a_call_that_never_left_the_client_has_had_no_effect(sim, till, seconds):
    a = await sim.start("a", entities={"till": till}, store=STORE)
    async with client_of(sim, a) as client:
        assert await client.call("till/k", "add", 1) == 1
        await sim.stop("a")
        with pytest.raises(NodeDown if till is Till else (CallTimeout, NodeDown)) as e:
            await client.call("till/k", "add", 1, timeout=seconds)
        assert (e.value.outcome, status_of(e.value)) == ("not sent", 503)
        await sim.restart("a")
        await trio.sleep(5)
        assert await client.call("till/k", "add", 0) <= 1


@Promise("failed-call-changes-nothing")
@Promise("unknown-once-or-never")
@pytest.mark.parametrize("till", [Till, PlainTill])
@once
async def test_a_call_that_was_sent_into_silence_stays_in_doubt(sim, till):
    a = await sim.start("a", entities={"till": till}, store=STORE)
    async with client_of(sim, a) as client:
        assert await client.call("till/k", "add", 1) == 1
        await sim.crash("a", silent=True)
        with pytest.raises((CallTimeout, NodeDown)) as e:
            await client.call("till/k", "add", 1, timeout=13)
        assert (e.value.outcome, status_of(e.value)) == ("unknown", 504)


@once
async def test_the_last_host_logs_no_change_of_hosts_when_it_ends(sim, caplog):
    caplog.set_level("INFO", "clusterkit.entities")
    await sim.start("a", entities=[Till], store=STORE)
    assert caplog.text.count("hosts_changed") == 1
    await sim.stop("a")
    assert caplog.text.count("hosts_changed") == 1
