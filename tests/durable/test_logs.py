"""The log of a durable entity in the simulator: turns, undo, deletion and bad input."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC
from typing import Literal

import pytest
import trio

from clusterkit import DurableEntity, Entity, Log, Rejected, call, task
from clusterkit.actors.durable import state_codec
from clusterkit.actors.logs import codec_of, entry_codec
from clusterkit.entities.durable import logs
from clusterkit.errors import ConfigError, DecodeError, NewerState, RemoteFault
from clusterkit.store.logs import cleaner as log_cleaner
from tests.waiting import eventually

from .diaries import SLOW, STORE, Pages, host, in_order, once, overwrite, row, stored


class Steps:
    history = Log(str)
    other = Log(int)

    @call
    async def do(self, *steps):
        """Run steps in one turn, and return the log after them."""
        for step in steps:
            match step:
                case "delete":
                    self.delete()
                case "reject":
                    raise Rejected("no")
                case "crash":
                    raise ValueError("boom")
                case int():
                    self.history.trim(before=step)
                case _:
                    self.history.append(step)
        return [(e.number, e.value) for e in await self.history.read()]

    @call
    def add(self, *values):
        return [self.history.append(value) for value in values][-1]

    @call(read_only=True)
    async def numbers(self, page):
        return [entry.number for entry in await self.history.read(**page)]

    @call(read_only=True)
    async def entries(self):
        return await self.history.read()

    @call(read_only=True)
    def write(self, trims):
        return self.history.trim(before=1) if trims else self.history.append("x")


class Journal(Steps, DurableEntity[Pages], kind="diary"):
    pass


class Plain(DurableEntity[Pages], kind="diary"):
    @call
    def do(self, _):
        self.delete()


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


@pytest.mark.parametrize(
    ("handler", "arguments", "text"),
    [
        (
            "add",
            ("b", 1),
            r"entry of Journal.history cannot be stored: entry: int where",
        ),
        ("add", ("b", "x" * 2**20), "limit is 1,048,576"),
        ("add", "bcde", "at most 3 entries"),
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

    _, ref = await started(sim)
    await ref.call(Journal.add, "a")
    _, ref = await deployed(sim, Renamed)
    with pytest.raises(
        RemoteFault, match=r"entries in the log 'history'.*'lines' instead"
    ):
        await ref.within(1).call(Renamed.count)
    _, ref = await deployed(sim, Removed)
    assert await ref.call(Removed.count) == 0
    assert "log_unknown" in caplog.text
    _, ref = await deployed(sim, Journal)
    assert await ref.call(Journal.do) == [(1, "a")]
    await ref.call(Journal.do, 2)
    _, ref = await deployed(sim, Renamed)
    assert await ref.call(Renamed.count) == 0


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


@pytest.mark.parametrize(
    ("members", "text"),
    [
        (lambda: {"a": Log(Callable[[], int])}, "entries of Bad.a cannot be stored"),
        (lambda: {"a": Log(str, version=0)}, "version of a log"),
        (lambda: {"a": Log(str, migrate=1)}, "plain function"),
        (lambda: dict.fromkeys("ab", Log(str)), "a Log of its own"),
        (lambda: {"key": Log(str)}, "name"),
        (lambda: {"a" * 201: Log(str)}, "shorten it"),
    ],
)
def test_a_wrong_declaration_is_refused(members, text):
    with pytest.raises(ConfigError, match=text):
        state_codec(type("Bad", (Plain,), members()))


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


@pytest.mark.parametrize("before", [True, 2.0, "2", None])
def test_a_trim_needs_a_whole_number(before):
    with pytest.raises(ConfigError, match="before must be a whole number"):
        Journal().history.trim(before=before)
