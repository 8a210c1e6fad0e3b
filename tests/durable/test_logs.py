"""The log of a durable entity in the simulator: turns, undo, deletion and bad input."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC
from functools import partial
from typing import Literal

import pytest
import trio

from clusterkit import DurableEntity, Entity, Log, Rejected, call, task
from clusterkit.actors.logs import codec_of, entry_codec
from clusterkit.actors.stateful import state_codec
from clusterkit.config import MIB
from clusterkit.durable import logs
from clusterkit.errors import (
    ConfigError,
    DecodeError,
    EncodeError,
    NewerState,
    RemoteFault,
)
from clusterkit.store.logs import cleaner as log_cleaner
from clusterkit.store.logs.rows import PageRequest, discard, read_pages
from tests.promises import Promise
from tests.waiting import eventually

from .diaries import SLOW, STORE, Pages, host, in_order, once, overwrite, row, stored
from .journals import Journal, Plain


async def started(sim, cls=Journal, name="a"):
    node = await host(sim, cls, name)
    return node, node.entity(cls, "k")


async def deployed(sim, cls):
    await sim.stop("a")
    return await started(sim, cls)


def values(sim, table="ck_log_entry"):
    column = "value" if table == "ck_entity_log" else "cast(data as text)"
    query = f"select {column} from {table} order by number"
    return "".join(text.split('"')[-2] for (text,) in sim.store(STORE).execute(query))


def visible(sim):
    return values(sim, "ck_entity_log")


@Promise("failed-call-changes-nothing")
@Promise("log-append-once")
@once
async def test_an_append_commits_with_its_turn_and_stores_the_state(sim):
    _, ref = await started(sim)
    with pytest.raises(Rejected):
        await ref.call(Journal.do, "x", "reject")
    assert await ref.call(Journal.do) == []
    assert stored(sim) is None
    assert await ref.call(Journal.add, "a", "b") == 2
    assert (stored(sim), visible(sim)) == ([], "ab")
    for error, end in (Rejected, "reject"), (RemoteFault, "crash"):
        with pytest.raises(error):
            await ref.call(Journal.do, "x", 3, "delete", "y", end)
    assert await ref.call(Journal.do, "c") == [(1, "a"), (2, "b"), (3, "c")]
    first, _, last = await ref.call(Journal.entries)
    assert first.at < last.at
    assert first.at.tzinfo is UTC


@Promise("log-append-once")
@once
async def test_a_read_joins_stored_and_unconfirmed_entries(sim):
    _, ref = await started(sim)
    await ref.call(Journal.add, *"abc")
    sim.store(STORE).latency(SLOW)
    pages = [
        {"limit": 2},
        {"after": 3},
        {"after": 1, "limit": 3},
        {"before": 6, "limit": 3},
        {"after": 1, "before": 4},
        {"after": 2**63 - 1},
        {"before": 0},
    ]
    found = await in_order(
        ref.call(Journal.add, "d"),
        ref.call(Journal.add, "e", "f"),
        *(ref.call(Journal.numbers, page) for page in pages),
    )
    assert found[2:] == [[5, 6], [4, 5, 6], [2, 3, 4], [3, 4, 5], [2, 3], [], []]


@Promise("log-append-once")
@once
async def test_a_failed_read_repeats_the_turn(sim):
    _, ref = await started(sim)
    await ref.call(Journal.add, "a")
    sim.store(STORE).down()

    async def heal():
        await trio.sleep(8)
        sim.store(STORE).up()

    found, _ = await in_order(ref.call(Journal.do, "b"), heal())
    assert found == [(1, "a"), (2, "b")]


@Promise("log-append-once")
@Promise("removed-data-leaves-store")
@once
async def test_a_trim_hides_at_once_and_keeps_the_numbers(sim):
    _, ref = await started(sim)
    assert await ref.call(Journal.do, *"abc", 3, 2, -1) == [(3, "c")]
    assert (visible(sim), values(sim)) == ("c", "abc")
    assert await ref.call(Journal.do, 100) == []
    await trio.sleep(5)
    assert values(sim) == ""
    _, ref = await deployed(sim, Journal)
    assert await ref.call(Journal.add, "d") == 4


@Promise("log-append-once")
@Promise("removed-data-leaves-store")
@once
async def test_a_log_begins_again_after_a_deletion(sim):
    _, ref = await started(sim)
    await ref.call(Journal.add, "a", "b")
    assert await ref.call(Journal.do, "c", "delete", "d") == [(1, "d")]
    assert (stored(sim), visible(sim)) == ([], "d")
    assert await ref.call(Journal.do, "delete", "e", "delete") == []
    assert (stored(sim), visible(sim)) == (None, "")
    sim.store(STORE).latency(SLOW)
    await in_order(*(ref.call(Journal.do, step) for step in ("f", "delete", "g")))
    await eventually(lambda: len(values(sim)) <= 1)
    await trio.sleep(2 * log_cleaner.PAUSE)
    assert (stored(sim), visible(sim), values(sim)) == ([], "g", "g")


@Promise("removed-data-leaves-store")
@pytest.mark.parametrize("cls", [Journal, Plain])
@pytest.mark.parametrize("way", ["delete", "erase", "store"])
@once
async def test_each_deletion_removes_the_entries_also_after_a_crash(
    sim, monkeypatch, cls, way
):
    monkeypatch.setattr(log_cleaner, "INTERVAL", 20)
    _, ref = await started(sim)
    await ref.call(Journal.add, *"a" * 600)
    node, ref = await deployed(sim, cls)
    await {
        "delete": lambda: ref.call(cls.do, "delete"),
        "erase": lambda: node.erase(cls, "k"),
        "store": lambda: node.store.delete("diary", "k"),
    }[way]()
    assert (visible(sim), len(values(sim))) == ("", 600)
    if way == "delete":
        await sim.crash("a")
        await started(sim, cls)
    await trio.sleep(log_cleaner.INTERVAL + 5 if (cls, way) == (Plain, "delete") else 5)
    tables = "ck_log", "ck_log_entry", "ck_log_removal", "ck_reminder"
    assert not any(sim.store(STORE).execute(f"select 1 from {t}") for t in tables)


@Promise("removed-data-leaves-store")
@pytest.mark.parametrize("step", [3, "delete"], ids=["trim", "delete"])
@once
async def test_another_host_removes_hidden_entries_within_five_minutes(sim, step):
    await started(sim)
    await started(sim, name="b")
    await sim.converged()
    await trio.sleep(5)  # each host has looked for such entries at its start
    owner = await sim.nodes["a"].call("diary/k", "_locate")
    ref = sim.nodes[owner].entity(Journal, "k")
    await ref.call(Journal.add, *"abc")
    await ref.call(Journal.do, step)
    await sim.crash(owner)
    assert values(sim) == "abc"
    await trio.sleep(300)
    assert values(sim) == ("c" if step == 3 else "")


@Promise("log-append-once")
@once
async def test_what_init_appends_to_a_deleted_key_counts_only_with_a_change(sim):
    class Greeter(Journal, kind="diary"):
        def init(self):
            if not self.history.last_number:
                self.history.append("h")

    _, ref = await started(sim, Greeter)
    await ref.call(Greeter.do, "delete")
    _, ref = await deployed(sim, Greeter)
    assert await ref.call(Greeter.do) == [(1, "h")]
    assert (stored(sim), visible(sim)) == (None, "")
    await ref.call(Greeter.add, "a")
    assert (stored(sim), visible(sim)) == ([], "ha")


@Promise("log-append-once")
@once
async def test_init_moves_a_list_into_the_log_and_a_task_appends(sim):
    class Mover(Journal, kind="diary"):
        def init(self):
            for note in self.state.notes:
                self.history.append(note)
            self.state.notes.clear()

        @call
        async def begin(self):
            await self.work.start()

        @task(durable=True)
        async def work(self, run):
            with pytest.raises(RuntimeError, match="a log of diary/k exists only in"):
                self.history.append("x")
            async with run.turn():
                self.history.append("t")

    _, ref = await started(sim)
    await ref.call(Journal.add, "a")
    overwrite(sim, ["b", "c"])
    _, ref = await deployed(sim, Mover)
    await ref.call(Mover.begin)
    await trio.sleep(1)
    assert (stored(sim), visible(sim)) == ([], "abct")


@Promise("log-append-once")
@pytest.mark.parametrize(
    ("handler", "arguments", "text"),
    [
        (
            "add",
            ("b", 1),
            r"entry of Journal.history cannot be stored: entry: int where",
        ),
        ("add", ("b", "x" * 2**20), "limit is 1,048,576"),
        ("add", "bcde", "at most 3 entries and 32 MiB;"),
        ("numbers", [{"limit": 1_000_000}], "from 1 to 1,000, not 1000000"),
        ("numbers", [{"after": "1"}], "after must be the number of an entry"),
        ("write", [False], r"self.history.append\(\) is not allowed in a read-only"),
        ("write", [True], r"self.history.trim\(\) is not allowed in a read-only"),
    ],
    ids=lambda value: value[:12] if isinstance(value, str) else "",
)
@once
async def test_bad_input_loses_nothing(sim, monkeypatch, handler, arguments, text):
    monkeypatch.setattr(logs, "MAX_APPENDS", 3)
    _, ref = await started(sim)
    await ref.call(Journal.add, "a")
    before = row(sim)
    with pytest.raises(RemoteFault, match=text):
        await ref.call(getattr(Journal, handler), *arguments)
    assert await ref.call(Journal.do) == [(1, "a")]
    assert row(sim) == before


@once
async def test_a_renamed_log_is_refused_and_a_removed_one_is_kept(sim, caplog):
    class Removed(DurableEntity[Pages], kind="diary"):
        other = Log(int)

        @call
        def count(self):
            return self.other.last_number

    class Renamed(Removed, kind="diary"):
        lines = Log(str)

    node, ref = await started(sim)
    await ref.call(Journal.add, "a")
    await node.entity(Journal, "l").call(Journal.add, "a")
    _, ref = await deployed(sim, Renamed)
    with pytest.raises(
        RemoteFault, match=r"entries in the log 'history'.*'lines' instead"
    ):
        await ref.within(1).call(Renamed.count)
    node, ref = await deployed(sim, Removed)
    assert await ref.call(Removed.count) == 0
    assert await node.entity(Removed, "l").call(Removed.count) == 0
    _, ref = await deployed(sim, Journal)
    assert await ref.call(Journal.do) == [(1, "a")]
    await ref.call(Journal.do, 2)
    _, ref = await deployed(sim, Renamed)
    assert await ref.call(Renamed.count) == 0
    [warning] = [r for r in caplog.records if "log_unknown" in r.msg]
    assert warning.fields == {
        "entity": "diary/k",
        "log": "history",
        "entries": 1,
        "remedy": "its entries stay; declare the log again to read or trim them",
    }


@once
async def test_a_class_without_logs_warns_of_stored_entries(sim, caplog):
    _, ref = await started(sim)
    await ref.call(Journal.do, *"abcde", 3)
    await sim.stop("a")
    # A host loads heads only if one of its classes has a log.
    node = await sim.start("a", entities=[Plain, Forum], store=STORE)
    await node.entity(Plain, "k").call(Plain.do, "delete")
    [warning] = [r for r in caplog.records if "log_unknown" in r.msg]
    assert warning.fields["entries"] == 3


@once
async def test_a_deletion_counts_no_entries_in_a_store_without_logs(sim):
    node, _ = await started(sim, Plain)
    assert await node.store.database().transact(partial(discard, "diary", "k")) == 0


@Promise("removed-data-leaves-store")
@once
async def test_each_hidden_entry_is_listed_for_removal_once(sim):
    _, ref = await started(sim)
    await ref.call(Journal.do, 5)
    assert row(sim) == (0, None)
    await ref.call(Journal.do, *"abcde", 1, 3, 3, 4)
    before = row(sim)
    await ref.call(Journal.do, 4)
    assert row(sim) == before
    ranges = "select first, last from ck_log_removal order by first"
    assert sim.store(STORE).execute(ranges) == [(1, 2), (3, 3)]


@once
async def test_a_page_has_a_hundred_entries_unless_it_asks_for_up_to_a_thousand(sim):
    _, ref = await started(sim)
    await ref.call(Journal.add, *"a" * 102)
    assert await ref.call(Journal.numbers, {}) == [*range(3, 103)]
    widest = {"after": 0, "before": 2**63 - 1, "limit": 1000}
    assert await ref.call(Journal.numbers, widest) == [*range(1, 103)]
    assert len(await ref.read(Journal.history, **widest)) == 102
    assert await ref.read(Journal.history, after=2**63 - 1) == []


class Pager(Journal, kind="diary"):
    @call
    async def grow(self, sizes, **page):
        """Append entries whose rows have these sizes, and return the numbers of a page."""
        for size in sizes:
            self.history.append("x" * (size - len('{"version":1,"state":""}')))
        return await self.numbers(page)


@once
async def test_a_page_ends_with_the_entry_that_fills_four_mebibytes(sim):
    node, ref = await started(sim, Pager)
    assert await ref.call(Pager.grow, [MIB - 1, *[MIB] * 4]) == [2, 3, 4, 5]
    assert await ref.call(Pager.grow, [30]) == [2, 3, 4, 5, 6]
    assert await ref.call(Pager.grow, [30], after=0) == [1, 2, 3, 4, 5]

    async def pages(*wanted):
        requests = [PageRequest("diary", "k", "history", a, None, n) for a, n in wanted]
        found = await node.store.database().transact(partial(read_pages, requests))
        return [[number for number, *_ in page] for page in found]

    # A request that gets no page is repeated. An empty page would end the log.
    assert await pages((1, 9), (0, 1)) == [[2, 3, 4, 5]]
    assert await pages((5, 1), (6, 1), (0, 9), (6, 1)) == [[6], [7]]


@Promise("log-append-once")
@once
async def test_a_page_does_not_jump_to_new_entries_over_one_that_the_store_lacks(sim):
    _, ref = await started(sim, Pager)
    await ref.call(Pager.add, "a", "b")
    sim.store(STORE).execute("delete from ck_log_entry where number = 2")
    assert await ref.call(Pager.grow, [30], after=0) == [1]


def test_a_turn_appends_up_to_the_documented_limits():
    logs.require_room("diary/k", 99_999, 32 * MIB)
    for entries, size in (100_000, 0), (0, 32 * MIB + 1):
        with pytest.raises(EncodeError) as caught:
            logs.require_room("diary/k", entries, size)
        assert str(caught.value) == (
            "a turn of diary/k can append at most 100,000 entries and 32 MiB; "
            "post to self.ref, and append the rest in that turn"
        )


@once
async def test_the_bytes_of_a_turn_include_its_newest_entry(sim, monkeypatch):
    monkeypatch.setattr(logs, "MAX_BYTES", 25_000)
    _, ref = await started(sim, Pager)
    with pytest.raises(RemoteFault, match="can append at most"):
        await ref.call(Pager.grow, [10_000] * 3)
    assert await ref.call(Pager.grow, [10_000] * 2) == [1, 2]


@pytest.mark.parametrize(
    "wrong",
    [
        {"after": 2**63},
        {"before": -1},
        {"after": True},
        {"limit": 1001},
        {"limit": 1.0},
    ],
)
async def test_a_read_refuses_numbers_beyond_its_bounds(wrong):
    [(name, value)] = wrong.items()
    with pytest.raises(ConfigError, match=f"^{name} must be .*, not {value}"):
        await Journal().history.read(**wrong)


@dataclass
class Line:
    text: str


def test_an_entry_migrates_when_it_is_read():
    class Chat(DurableEntity[int], kind="chat"):
        lines = Log(Line, version=2, migrate=lambda old, _: {"text": old})
        same = Log(Line)

    codec, old = entry_codec(Chat, "lines"), b'{"version":1,"state":"a"}'
    assert codec.decode(old) == Line("a")
    assert codec.rewrite(old) == codec.encode(Line("a"))
    wider = b'{"version":2,"state":{"text":"a","by":1}}'
    assert codec.rewrite(wider) == wider
    with pytest.raises(NewerState, match=r"Chat.same has version 2"):
        entry_codec(Chat, "same").decode(wider)
    with pytest.raises(DecodeError, match=r"Chat.same cannot read.*entry: .*version="):
        entry_codec(Chat, "same").decode(old)
    with pytest.raises(DecodeError, match=r"an entry of Chat.lines is damaged"):
        codec.decode(b"[]")
    with pytest.raises(ConfigError, match="no log 'gone'; it has lines, same"):
        entry_codec(Chat, "gone")
    with pytest.raises(ConfigError, match="Plain has no log 'gone'; it has none"):
        entry_codec(Plain, "gone")


@pytest.mark.parametrize(
    ("members", "text"),
    [
        (lambda: {"a": Log(Callable[[], int])}, "entries of Bad.a cannot be stored"),
        (lambda: {"a": Log(str, version=0)}, "version of a log"),
        (lambda: {"a": Log(str, migrate=1)}, "plain function"),
        (lambda: {"a": Log(str, migrate=started)}, "plain function"),
        (lambda: {"a": Log(str, version=1_000_001)}, "to 1,000,000, not 1000001"),
        (lambda: {"a": Log(str, version=True)}, "not True"),
        (lambda: dict.fromkeys("ab", Log(str)), "a Log of its own"),
        (lambda: {"key": Log(str)}, "name"),
        (lambda: {"a" * 201: Log(str)}, "shorten it"),
    ],
)
def test_a_wrong_declaration_is_refused(members, text):
    with pytest.raises(ConfigError, match=text):
        state_codec(type("Bad", (Plain,), members()))


def test_a_log_may_have_the_longest_name_and_the_highest_version():
    log = Log(str, version=1_000_000)
    state_codec(type("Wide", (Plain,), {"ä" * 100: log}))
    assert (log.name, log.version, Log(str).version) == ("ä" * 100, 1_000_000, 1)


@dataclass
class Question:
    reply: "Reply"


class Forum(DurableEntity[int], kind="forum"):
    questions = Log(Question)


@dataclass
class Reply:
    mood: Literal["kind"]


@pytest.mark.trio_only("a twin finds the names of the original module")
def test_an_entry_may_name_a_class_that_is_defined_after_its_log():
    codec, question = entry_codec(Forum, "questions"), Question(Reply("kind"))
    assert codec.decode(codec.encode(question)) == question


def test_errors_show_the_entries_of_a_class_without_secrets():
    with pytest.raises(DecodeError, match="rude"):
        codec_of(Forum.questions).decode(
            b'{"version":1,"state":{"reply":{"mood":"rude"}}}'
        )


def test_errors_hide_the_entries_of_a_secret_subclass():
    class Base(DurableEntity[int]):
        codes = Log(Literal["a"])

    class Vault(Base, kind="vault"):
        __clusterkit_secret__ = True

    for codec in codec_of(Vault.codes), entry_codec(Vault, "codes"):
        with pytest.raises(DecodeError, match="<hidden>"):
            codec.decode(b'{"version":1,"state":"1234"}')


def test_only_a_turn_of_a_durable_entity_has_a_log():
    class Cart(Entity, kind="cart"):
        history = Log(str)

    with pytest.raises(ConfigError, match="subclass of DurableEntity"):
        Cart().history.append("a")
    with pytest.raises(AttributeError, match="plain object"):
        Journal().history.append("a")
    with pytest.raises(AttributeError, match="change it with append and trim"):
        Journal().history = []


@pytest.mark.parametrize("before", [True, 2.0, "2", None])
def test_a_trim_needs_a_whole_number(before):
    with pytest.raises(ConfigError, match="before must be a whole number"):
        Journal().history.trim(before=before)
