"""The gate: nothing leaves a durable entity before the store has confirmed it."""

from __future__ import annotations

from functools import partial

import pytest
import trio

from clusterkit import call
from clusterkit.durable import output_gate
from clusterkit.durable.tables import Tables
from clusterkit.errors import CallTimeout, NotSaved, RemoteFault
from tests.promises import Promise

from .diaries import (
    SLOW,
    STORE,
    Diary,
    Witness,
    activation,
    after,
    host,
    in_order,
    once,
    overwrite,
    plain,
    row,
    stored,
)


@pytest.fixture
def commits(monkeypatch):
    """The keys of each batch of commits."""
    batches, commit = [], Tables.commit

    def spy(self, batch):
        batches.append([one.key for one in batch])
        return commit(self, batch)

    monkeypatch.setattr(Tables, "commit", spy)
    return batches


async def slow_host(sim, cls=Diary, **options):
    """Return a host whose diary runs and has the note "0"."""
    node = await host(sim, cls, **options)
    await plain(node, "note", "0")
    sim.store(STORE).latency(SLOW)
    return node


# Answers


@Promise("answer-means-committed")
@pytest.mark.parametrize("caller", ["a", "b"])
@once
async def test_no_shortcut_answers_before_the_commit(sim, caller):
    await slow_host(sim)
    await sim.start("b", seeds=[sim.nodes["a"].address])
    await sim.converged()
    for text in "123":
        assert await plain(sim.nodes[caller], "note", text) == stored(sim)


@once
async def test_each_cast_of_a_burst_is_a_turn(sim):
    a = await slow_host(sim)
    b = await sim.start("b", seeds=[a.address])
    await sim.converged()
    texts = [str(n) for n in range(1, 40)]
    for text in texts:
        await b.cast("diary/k", "jot", text)
    assert await plain(b, "read") == stored(sim) == ["0", *texts]


@Promise("answer-means-committed")
@once
async def test_waiting_turns_share_a_commit_and_keep_their_own_answers(sim, commits):
    node = await slow_host(sim)
    answers = await in_order(*[plain(node, "note", text) for text in "1234"])
    assert ["".join(notes) for notes in answers] == ["01", "012", "0123", "01234"]
    assert commits == [["k"]] * 3


@once
async def test_the_keys_of_a_host_share_a_batch(sim, commits):
    node = await host(sim)
    await in_order(*[plain(node, "read", key=key) for key in "wxyz"])
    sim.store(STORE).latency(SLOW)
    await in_order(*[plain(node, "note", "1", key=key) for key in "wxyz"])
    assert commits == [["w"], ["x", "y", "z"]]


@pytest.mark.parametrize(("limit", "most"), [("MAX_TURNS", 3), ("MAX_BYTES", 250)])
@once
async def test_an_entity_pauses_while_its_gate_is_full(sim, monkeypatch, limit, most):
    node = await slow_host(sim)
    await plain(node, "note", "x" * 100)
    monkeypatch.setattr(output_gate, limit, most)

    async def look():
        return len(activation(node).mailbox.queue)

    *answers, queued = await in_order(*[plain(node, "read") for _ in range(8)], look())
    assert queued == 8 - 1 - 3
    assert answers == [stored(sim)] * 8


@Promise("answer-means-committed")
@once
async def test_a_commit_that_the_store_refuses_fails_no_other_key(sim):
    node = await host(sim)
    await in_order(*[plain(node, "note", "0", key=key) for key in "wxyz"])
    sim.store(STORE).execute(
        "create trigger picky before insert on ck_state when new.key = 'y' "
        "begin select raise(abort, 'not y'); end"
    )
    sim.store(STORE).latency(0.2)
    w, x, y, z = await in_order(*[plain(node, "note", "1", key=key) for key in "wxyz"])
    assert w == x == z == ["0", "1"]
    assert isinstance(y, NotSaved)
    assert stored(sim, "y") == ["0"]


# Commits that are not confirmed


@Promise("answer-means-committed")
@Promise("read-is-current")
@once
async def test_a_stale_commit_fails_all_later_turns_and_ends_the_entity(sim):
    node = await slow_host(sim)
    overwrite(sim, ["other"])
    errors = await in_order(
        plain(node, "note", "1"),
        plain(node, "read"),
        plain(node, "refuse"),
        plain(node, "note", "2"),
    )
    assert [(type(e), e.outcome) for e in errors] == [(NotSaved, "stale")] * 4
    assert await plain(node, "note", "3") == stored(sim) == ["other", "3"]


@Promise("answer-means-committed")
@Promise("unknown-once-or-never")
@once
async def test_only_the_turns_of_a_commit_without_an_answer_are_in_doubt(sim):
    node = await slow_host(sim, store_timeout=2)
    sim.store(STORE).lose_answers(1)
    errors = await in_order(plain(node, "note", "1"), plain(node, "note", "2"))
    assert [error.outcome for error in errors] == ["unknown", "stale"]
    sim.store(STORE).heal()
    await trio.sleep(5)
    assert await plain(node, "read") == ["0", "1"]


@Promise("answer-means-committed")
@once
async def test_a_turn_that_runs_while_a_commit_fails_does_not_count(sim):
    class Slow(Diary):
        @call
        async def ponder(self):
            await trio.sleep(2 * SLOW)
            self.state.notes.append("late")

    node = await slow_host(sim, Slow)
    overwrite(sim, ["other"])
    errors = await in_order(plain(node, "note", "1"), plain(node, "ponder"))
    assert [type(error) for error in errors] == [NotSaved] * 2
    assert await plain(node, "read") == ["other"]


@once
async def test_casts_that_are_not_committed_are_counted(sim):
    node = await slow_host(sim)
    overwrite(sim, ["other"])
    await node.cast("diary/k", "jot", "1")
    await trio.sleep(2 * SLOW)
    assert node._runtime.drop_counts.dropped["actor_ended"] == 1


# The end of a run


@Promise("failed-call-changes-nothing")
@once
async def test_the_turns_before_a_crash_commit_and_those_after_it_see_them(sim):
    node = await slow_host(sim, call_timeout=10)
    one, two, fault, read = await in_order(
        plain(node, "note", "1"),
        plain(node, "note", "2"),
        plain(node, "crash"),
        plain(node, "read"),
    )
    assert (one, two, read) == (["0", "1"], ["0", "1", "2"], ["0", "1", "2"])
    assert isinstance(fault, RemoteFault)


@Promise("answer-means-committed")
@pytest.mark.parametrize("reason", ["shutdown", "moved", "idle", "normal"])
@once
async def test_a_run_ends_after_its_commits(sim, reason):
    ends = []

    class Ending(Diary):
        idle = 0.1 if reason == "idle" else None

        @call
        def quit(self):
            self.exit()

        def terminate(self, reason):
            ends.append((reason, stored(sim)))

    node = await host(sim, Ending)
    if reason == "moved":
        await host(sim, Ending, "b")
        await sim.converged()
        node = sim.nodes[await node.call("diary/k", "_locate")]
    here = partial(plain, node, at=node.name)
    await here("read")
    ends.clear()
    sim.store(STORE).latency(SLOW)
    for text in "12":
        await node.cast("diary/k", "jot", text)
        await trio.sleep(0.01)
    if reason == "normal":
        await here("quit")
    elif reason != "idle":
        await sim.stop(node.name)
    await trio.sleep(5)
    assert ends == [(reason, ["1", "2"])]


@once
async def test_only_turns_write_the_row(sim):
    """Neither autosave, nor revalidation, nor a move or a shutdown touches it."""
    a = await host(sim)
    keys = [str(n) for n in range(8)]
    for key in keys:
        await plain(a, "note", key, key=key)
    rows = [row(sim, key) for key in keys]
    await trio.sleep(70)
    assert [await plain(a, "age", key=key) for key in keys] == [1] * 8
    b = await host(sim, name="b")
    await sim.converged()
    await sim.stop("a")
    for key in keys:
        assert await b.entity(Diary, key).call(Diary.read) == [key]
    await sim.stop("b")
    assert [row(sim, key) for key in keys] == rows


@Promise("durable-call-retried")
@once
async def test_a_host_that_alone_has_lost_the_store_gives_up_its_keys(sim):
    a = await host(sim)
    await host(sim, name="b")
    await sim.converged()
    await a.entity(Diary, "k").call(Diary.note, "0")
    sim.store(STORE).down(await a.call("diary/k", "_locate"))
    assert await a.entity(Diary, "k").within(120).call(Diary.note, "1") == ["0", "1"]


# Reads


@Promise("read-is-current")
@pytest.mark.parametrize("event", ["read", "refuse", "crash"])
@once
async def test_a_turn_that_changes_nothing_is_checked(sim, event, commits):
    node = await slow_host(sim)
    overwrite(sim, ["other"])
    with pytest.raises(NotSaved):
        await plain(node, event)
    assert await plain(node, "read") == ["other"]
    assert len(commits) == 1


@Promise("read-is-current")
@once
async def test_a_cast_that_changes_nothing_ends_a_stale_entity(sim):
    node = await slow_host(sim)
    overwrite(sim, ["other"])
    await node.cast("diary/k", "jot", "refused")
    await trio.sleep(2 * SLOW)
    assert await plain(node, "read") == ["other"]


@Promise("read-is-current")
@once
async def test_a_check_that_is_under_way_confirms_no_later_read(sim, monkeypatch):
    node, check = await host(sim), Tables.check
    await plain(node, "note", "0")

    async def answered_late(self, expected):
        found = await check(self, expected)
        await trio.sleep(SLOW)
        return found

    async def write_and_read():
        overwrite(sim, ["other"])
        return await plain(node, "read")

    monkeypatch.setattr(Tables, "check", answered_late)
    first, second = await in_order(plain(node, "read"), after(0.5, write_and_read()))
    assert first == ["0"]
    assert isinstance(second, NotSaved)


@Promise("read-is-current")
@once
async def test_an_entity_answers_nothing_without_the_store(sim):
    node = await host(sim, store_timeout=1)
    await plain(node, "note", "0")
    sim.store(STORE).down()
    with pytest.raises(NotSaved, match="StoreDown"):
        await plain(node, "read")


# What a handler does directly


class Talker(Diary):
    @call
    async def talk(self, way):
        value, node = len(self.state.notes), self.node
        witness = node.ref(Witness, "witness", at="w" if "there" in way else "a")
        match way.split()[0]:
            case "call":
                await witness.call(Witness.ask, value)
            case "cast":
                await witness.cast(Witness.tell, value)
            case "nowait":
                witness.cast_nowait(Witness.tell, value)
            case "named":
                await node.call("witness", "ask", value)
            case "task":
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(witness.call, Witness.ask, value)
            case "channel":
                await node.channels.send("news", value)
            case "table":
                await node.store.table("t").set("k", value)
                self.witness.tell(value)
            case "save":
                await node.store.save("other", "k", 0, value)
                self.witness.tell(value)
            case "committed":
                await self.committed()
                self.witness.tell(value)

    @call
    async def hurry(self):
        try:
            await self.node.ref(Witness, "witness").within(0.1).call(Witness.ask, 0)
        except CallTimeout as error:
            return str(error)

    @call
    async def chatter(self):
        witness = self.node.ref(Witness, "witness")
        witness.cast_nowait(Witness.tell, self.state.notes)
        self.state.notes.append("later")
        await witness.cast(Witness.tell, "second")


WAYS = ["call", "call there", "cast", "cast there", "nowait", "nowait there"]
WAYS += ["named", "task", "channel", "table", "save", "committed"]


async def witnessed(sim, way=""):
    """Return a slow host of talkers, and what their witness has seen."""
    witness = Witness(sim)
    cls = type(Talker)("Talker", (Talker,), {"witness": witness})
    node = await slow_host(sim, cls, call_timeout=20)
    if way.endswith("there"):
        await sim.start("w", seeds=[node.address], actors={"witness": witness})
        await sim.converged()
    else:
        await node.start("witness", witness)

        async def listen(message):
            witness.tell(message.value)

        node.channels.join("news", listen)
    return node, witness.seen


@Promise("committed-waits")
@pytest.mark.parametrize("way", WAYS)
@once
async def test_a_direct_effect_waits_for_the_earlier_commits(sim, way):
    node, seen = await witnessed(sim, way)
    await in_order(*[plain(node, "note", t) for t in "12"], plain(node, "talk", way))
    await trio.sleep(0.1)
    assert seen == [(3, ["0", "1", "2"])]


@Promise("committed-waits")
@pytest.mark.parametrize("way", WAYS)
@once
async def test_nobody_sees_a_value_that_never_counts(sim, way, caplog):
    node, seen = await witnessed(sim, way)
    overwrite(sim, ["other"])
    _, error = await in_order(plain(node, "note", "1"), plain(node, "talk", way))
    await trio.sleep(0.1)
    assert (type(error), seen) == (NotSaved, [])
    assert not sim.store(STORE).execute("select * from ck_state where key = 'k'")[1:]
    assert "actor_crashed" not in caplog.text


@once
async def test_a_call_that_is_held_keeps_its_timeout(sim):
    node, seen = await witnessed(sim)
    _, text = await in_order(plain(node, "note", "1"), plain(node, "hurry"))
    assert "not sent within 0.1 s: the store has not committed" in text
    assert seen == []


@once
async def test_casts_that_are_held_keep_their_order_and_their_values(sim):
    node, seen = await witnessed(sim)
    await in_order(plain(node, "note", "1"), plain(node, "chatter"))
    assert [value for value, _ in seen] == [["0", "1"], "second"]


@once
async def test_a_direct_call_waits_for_no_read(sim):
    node, seen = await witnessed(sim)

    async def look():
        return len(seen)

    *_, n = await in_order(plain(node, "read"), plain(node, "talk", "call"), look())
    assert n == 1
