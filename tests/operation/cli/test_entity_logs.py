"""Logs in `show` and in the actions of `entity`, against a node in this process."""

import json
from datetime import UTC, datetime
from functools import partial

import pytest
import trio

from clusterkit import Config, DurableEntity, Log, Middleware
from clusterkit.cli.entity import check, logs as log_import
from clusterkit.cli.entity.invocation import Invocation
from clusterkit.errors import BadArguments, CallTimeout, Rejected
from clusterkit.inspection.logs import pages as log_pages
from tests.durable.inspection.repairs import request
from tests.hostile_text import HOSTILE, assert_is_only_text
from tests.operation.cli.chats import Chat, texts

ENGINES = ["sqlite", "postgres"]
AT = "2030-01-31T12:00:00.000001+00:00"


class Careless(DurableEntity[int], kind="chat"):
    history = Log(int, version=2)


class Guard(Middleware):
    refused = None

    def incoming(self, message):
        if message.actor == self.refused and message.role != "member":
            raise Rejected("not for outsiders")


def state(key="ann", value=0):
    return {"key": key, "version": 1, "state": value}


def log(first, last, key="ann", name="history"):
    return {"key": key, "log": name, "first_number": first, "last_number": last}


def entry(number, /, key="ann", **members):
    line = {"key": key, "log": "history", "number": number, "at": AT}
    line |= {"version": 1, "value": f"line {number}", **members}
    return {name: value for name, value in line.items() if value is not ...}


def chat(first, last, key="ann"):
    entries = [entry(number, key) for number in range(first, last + 1)]
    return [state(key), log(first, last, key), *entries]


@pytest.fixture
def engine():
    return "sqlite"


@pytest.fixture
def config():
    return {}


@pytest.fixture
def guard():
    return Guard()


@pytest.fixture
async def foo(start_node, request, engine, guard, config, monkeypatch):
    monkeypatch.setattr(log_pages, "PAGE", 3)
    monkeypatch.setattr(log_import, "MOST_ENTRIES", 3)
    monkeypatch.setattr(check, "_checked", set())
    async with start_node(
        "foo",
        entities=[Chat],
        store=request.getfixturevalue(f"{engine}_url"),
        middleware=[guard],
        config=Config(drain_timeout=0.2, **config),
    ) as node:
        yield node


@pytest.fixture
def ann(foo):
    return foo.entity(Chat, "ann")


@pytest.fixture
def import_(at_foo, tmp_path):
    async def run(lines, *options):
        file = tmp_path / "in.jsonl"
        file.write_text("\n".join(map(json.dumps, lines)))
        return await at_foo("entity", "import", "chat", file, *options)

    return run


@pytest.fixture
def export(at_foo, tmp_path):
    async def run():
        file = tmp_path / "out.jsonl"
        assert (await at_foo("entity", "export", "chat", file)).data
        assert_is_only_text(file.read_text("utf-8"))
        return [json.loads(line) for line in file.read_bytes().splitlines()]

    return run


@pytest.fixture
def before_request(monkeypatch):
    """Run an async function in the node's loop before each request of the tool."""
    ask, token = Invocation.ask, trio.lowlevel.current_trio_token

    def install(hook):
        node_loop = token()

        async def asking(self, action, /, **values):
            await trio.to_thread.run_sync(
                lambda: trio.from_thread.run(hook, values, trio_token=node_loop)
            )
            return await ask(self, action, **values)

        monkeypatch.setattr(Invocation, "ask", asking if hook else ask)

    return install


def failures(ran, by="line"):
    assert (ran.status, ran.code) == (1, "incomplete"), ran
    return [(f[by], f["error"]) for f in ran.json["data"]["failures"]]


async def count(node, table):
    return (await node.store.database().read(f"select count(*) from ck_{table}"))[0][0]


async def no_entries_remain(node):
    await node.store.log_cleaner().clean(sweeps=False)
    assert await count(node, "log_entry") == 0


@pytest.mark.parametrize("engine", ENGINES)
async def test_an_import_restores_numbers_and_times(at_foo, foo, ann, export, import_):
    await ann.call(Chat.say, *"abcdefgh", HOSTILE)
    await ann.call(Chat.forget, "history", 3)
    await ann.call(Chat.visit)
    await ann.call(Chat.forget, "visits", 2)
    await foo.entity(Chat, "bob").call(Chat.say, "hi")
    before, lines = await ann.call(Chat.lines), await export()
    assert lines[2] == {"kind": "chat", **log(3, 9)}
    assert lines[10] == {"kind": "chat", **log(2, 1, name="visits")}
    assert lines[3]["value"] == {"text": "c", "token": "sesame"}
    assert datetime.fromisoformat(lines[3]["at"]) == before[0][1]

    ran = await at_foo("entity", "delete", "chat/ann", "--yes", terminal=True)
    assert ran.out.endswith("7 entries\n")
    await at_foo("entity", "delete", "chat/bob", "--yes")
    await no_entries_remain(foo)
    assert await ann.call(Chat.lines) == []

    assert (await import_(lines[::-1])).data["created"] == 2
    assert (await import_(lines)).data["unchanged"] == 2
    assert (await export(), await ann.call(Chat.lines)) == (lines, before)
    assert (await count(foo, "log_entry"), await count(foo, "log_removal")) == (8, 0)
    assert (await ann.call(Chat.say, "next"), await ann.call(Chat.visit)) == (10, 2)


async def test_a_state_alone_leaves_its_log(at_foo, ann, import_, tmp_path):
    await ann.call(Chat.say, "a")
    assert (await import_([state(value=5)], "--overwrite")).data["replaced"] == 1
    row = (await at_foo("entity", "show", "chat/ann")).data
    (tmp_path / "edit").write_text(json.dumps({**row, "state": 6}))
    assert (await at_foo("entity", "edit", "chat/ann", tmp_path / "edit")).data
    assert await ann.call(Chat.say, "b") == 2
    assert await texts(ann) == ["a", "b"]


@pytest.mark.parametrize("engine", ENGINES)
async def test_another_log_needs_overwrite(ann, import_):
    lines = chat(5, 12)
    assert (await import_(lines)).data["created"] == 1
    assert (await ann.call(Chat.lines))[0][1] == datetime(2030, 1, 31, 12, 0, 0, 1, UTC)
    lines[-1]["value"] = "changed"
    for _ in range(2):  # first an entry differs, and then the length
        [(line, error)] = failures(await import_(lines))
        assert (line, "other entries already; --overwrite" in error) == (2, True)
        assert (await import_(lines, "--overwrite")).data["replaced"] == 1
        assert (await texts(ann))[-2:] == ["line 11", "changed"]
        assert await ann.call(Chat.say, "later") == 13


@pytest.mark.parametrize("engine", ENGINES)
async def test_an_interrupted_import_changes_nothing(ann, import_, before_request):
    await ann.call(Chat.say, "old")
    for allowed in range(4):  # it stages three parts, and then commits
        sent = []

        async def fail(values, sent=sent, allowed=allowed):
            sent += [values] * any(values.get("logs", {}).values())
            if len(sent) > allowed:
                raise CallTimeout("no answer")

        before_request(fail)
        assert (await import_(chat(2, 9), "--overwrite")).code == "timeout"
        assert await texts(ann) == ["old"]
    before_request(None)
    assert (await import_(chat(2, 9), "--overwrite")).data["replaced"] == 1
    assert await texts(ann) == [f"line {n}" for n in range(2, 10)]


async def test_staged_entries_expire(foo, ann, import_, before_request):
    async def expire(values):
        if values.get("rows"):
            due = "update ck_log_removal set due = 0"
            await foo.store.database().transact(lambda t: t.execute(due))

    before_request(expire)
    [(_, error)] = failures(await import_(chat(1, 4)))
    assert "has paused too long" in error
    assert await texts(ann) == []
    await no_entries_remain(foo)


async def test_an_append_during_an_import_is_not_lost(ann, import_, before_request):
    async def append(values):
        if values.get("rows"):
            await ann.call(Chat.say, "meanwhile")

    before_request(append)
    [(_, error)] = failures(await import_(chat(1, 4)))
    assert "--overwrite" in error
    assert await texts(ann) == ["meanwhile"]


async def test_an_export_follows_a_busy_entity(
    at_foo, foo, ann, export, before_request, tmp_path
):
    async def change(values):
        if values["table"] == "entries" and (
            due := changes.pop(values["after"][0][3], 0)
        ):
            await ann.call(Chat.say, "meanwhile")
            await ann.call(Chat.forget, "history", due)
            await foo.store.log_cleaner().clean(sweeps=False)

    await ann.call(Chat.say, *"abcdefghi")
    before_request(change)
    changes = {1: 3}
    _, head, *entries = await export()
    assert (head["first_number"], head["last_number"]) == (3, 9)
    assert [line["number"] for line in entries] == [*range(3, 10)]
    changes = {6: 8}
    ran = await at_foo("entity", "export", "chat", tmp_path / "out")
    assert failures(ran, "key") == [
        ("ann", "log history: a trim has overtaken the export")
    ]


async def test_bad_lines_are_named(foo, import_):
    cases = [
        (entry(1, at="2030-01-31 12:00"), "has no zone"),
        (entry(1, at=17), '"at" must be a time'),
        (entry(1, at="0001-01-01T00:00+05:00"), '"at" must be a time'),
        (entry(1, at=...), '"at" is missing'),
        (entry(1, log=...), '"log" is missing'),
        (entry(1, log="a b"), "not the name of a log"),
        (entry(1, value=..., valeu=1), "did you mean"),
        (entry(1, version=...), "version= of the Log"),
        (entry("1"), '"number" must be a whole number'),
        (entry(2**63), '"number" must be a whole number'),
        (log(5, 3), '"last_number" must be a whole number from 4'),
        (entry(2), "entry 2 of history of 'ann' is in line 1, too"),
    ]
    found = failures(await import_([entry(2), *(line for line, _ in cases)]))
    for number, ((line, error), (_, cause)) in enumerate(
        zip(found, cases, strict=True), 2
    ):
        assert (line, cause in error) == (number, True), error

    whole = chat(1, 3)
    for lines, number, cause in [
        (whole[1:], 1, "no line has the state of 'ann'"),
        ([whole[0], *whole[2:]], 2, "has no log"),
        (whole[:2], 2, "lacks entry 1"),
        (whole[:-1], 2, "lacks entry 3"),
        ([*whole[:3], whole[4]], 2, "lacks entry 2"),
        ([*whole, entry(4)], 6, "entry 4 of history of 'ann' is outside"),
        ([*whole[:-1], entry(3, value=5)], 5, "entry 3 of history: "),
        ([*whole[:-1], entry(3, version=3)], 5, "version 3"),
        ([*whole[:-1], entry(3, value="x" * 2**20)], 5, "the limit is 1,048,576"),
        ([*whole, log(1, 0, name="gone")], 6, "gone"),
    ]:
        [(line, error)] = failures(await import_(lines))
        assert (line, cause in error) == (number, True), error
    assert [key async for key in foo.store.keys("chat")] == []


@pytest.mark.parametrize("engine", ENGINES)
async def test_check_and_rewrite_read_entries(at_foo, foo, ann):
    async def entity(action, *words):
        return await at_foo("entity", action, "chat", *words)

    await ann.call(Chat.say, *"abcde")
    await ann.call(Chat.visit)
    assert (await entity("check", f"{__name__}:Chat")).data["entries"] == 6
    gone, first, *rest = failures(await entity("check", f"{__name__}:Careless"), "key")
    assert "Careless has no log 'visits', which has 1 entry" in gone[1]
    assert (first[1].startswith("log history: entry 1: "), len(rest)) == (True, 4)

    database, old = foo.store.database(), b'{"version":1,"state":"old"}'
    update = (
        "update ck_log_entry set data = :data where name = 'history' and number > :n"
    )
    await database.transact(lambda t: t.execute(update, data=old, n=1))
    before = await ann.call(Chat.lines)
    assert (await entity("rewrite")).data["entries"] == 4
    assert (await entity("rewrite")).data["entries"] == 0
    assert await ann.call(Chat.lines) == before
    assert not await database.read("select 1 from ck_log_entry where data = :d", d=old)

    await database.transact(lambda t: t.execute(update, data=b"{]", n=4))
    [(_, error)] = failures(await entity("rewrite"), "key")
    assert error.startswith("log history: entry 5: ")
    assert (await at_foo("show", "chat/ann")).data["logs"][0][
        "note"
    ] == "entry 5 is damaged"


@pytest.mark.parametrize("engine", ENGINES)
async def test_show_has_the_last_entries_without_secrets(at_foo, ann):
    await ann.call(Chat.say, *"abcdefg", HOSTILE, "x" * 100_000)
    await ann.call(Chat.forget, "history", 2)
    history, visits = (await at_foo("show", "chat/ann")).data["logs"]
    assert (history["length"], history["last_number"], visits["length"]) == (8, 9, 0)
    assert [one["number"] for one in history["entries"]] == [5, 6, 7, 8, 9]
    text = (await at_foo("show", "chat/ann", terminal=True)).out
    assert "history: 8 entries" in text
    assert 'Z  {"text": "e", "token": "**********"}' in text
    assert "sesame" not in text
    assert len(text) < 8000


@pytest.mark.parametrize("config", [{"show_values": False}])
async def test_show_values_hides_entries(at_foo, ann):
    await ann.call(Chat.say, "a")
    history, _ = (await at_foo("show", "chat/ann")).data["logs"]
    assert (history["length"], history["entries"]) == (1, [])


async def test_middleware_guards_entries(at_foo, ann, guard, import_, before_request):
    async def refuse(values):
        guard.refused = "chat/ann" if values.get("table") == "entries" else None

    await ann.call(Chat.say, "private")
    guard.refused = "chat/ann"
    [(_, error)] = failures(await import_(chat(1, 1), "--overwrite"))
    assert "not for outsiders" in error
    before_request(refuse)
    ran = await at_foo("entity", "check", "chat", f"{__name__}:Chat")
    assert failures(ran, "key") == [("ann", "log history: not for outsiders")]


async def test_short_logs_share_a_page_until_it_is_full(foo):
    for key in "abc":
        await foo.entity(Chat, key).call(Chat.say, "one", "two")
    database = foo.store.database()
    query = "select key, name, generation, 1, 2 from ck_log order by key"
    wanted = await database.read(query)
    parts = await database.read_in_background(
        lambda t: log_pages._read_parts("chat", wanted, {}, 2**20, t)
    )
    assert [(len(part["entries"]), part["next"]) for part in parts] == [(2, 3), (1, 2)]


@pytest.mark.parametrize("lack", [0, 1])
async def test_an_entry_is_refused_only_if_it_does_not_fit(foo, ann, lack):
    await ann.call(Chat.say, "one")
    database = foo.store.database()
    wanted = await database.read("select key, name, generation, 1, 1 from ck_log")
    [(data,)] = await database.read("select data from ck_log_entry")
    room = len(data) + log_pages.ENTRY_BYTES - lack
    [part] = await database.read_in_background(
        lambda t: log_pages._read_parts("chat", wanted, {}, room, t)
    )
    assert (len(part["entries"]), len(part["failures"])) == (1 - lack, lack)


async def execute(node, statement, **values):
    await node.store.database().transact(lambda t: t.execute(statement, **values))


async def test_malformed_requests_store_nothing(foo):
    take = partial(request, foo, "take_entries", "chat/ann", overwrite=False)
    write = partial(request, foo, "write_with_logs", "chat/ann", overwrite=False)
    rewrite = partial(request, foo, "rewrite_entries", "chat/")
    head = ["history", 1, 1, 1]
    for send, values, text in [
        (take, {"logs": [head[:3]], "parts": []}, "each log needs"),
        (take, {"logs": [head], "parts": [head]}, "parts of logs"),
        (take, {"logs": [head], "parts": [[*head, [[1, 1, "a"]]]]}, "parts of logs"),
        (write, {"logs": None, "data": b""}, "each log needs"),
        (write, {"logs": [head], "data": "0"}, "a row as bytes"),
        (rewrite, {"wanted": []}, "no ranges"),
        (rewrite, {"wanted": [head]}, "no ranges"),
    ]:
        with pytest.raises(BadArguments, match=text):
            await send(**values)
    assert [key async for key in foo.store.keys("chat")] == []


async def test_another_state_gets_no_log_without_overwrite(ann, import_):
    await import_([state(value=5)])
    [(_, error)] = failures(await import_(chat(1, 2)))
    assert "--overwrite" in error
    assert await texts(ann) == []


async def test_an_import_replaces_a_damaged_entry(foo, ann, import_):
    await import_(chat(1, 1))
    await execute(foo, "update ck_log_entry set data = :data", data=b"{]")
    assert (await import_(chat(1, 1), "--overwrite")).data["replaced"] == 1
    assert await texts(ann) == ["line 1"]


async def test_an_import_stops_at_the_first_part_after_an_expiry(
    foo, import_, before_request
):
    async def expire(_):
        await execute(foo, "update ck_log_removal set due = 0")
        await foo.store.log_cleaner().clean(sweeps=False)

    before_request(expire)
    [(_, error)] = failures(await import_(chat(1, 7)))
    assert "has paused too long" in error
    await no_entries_remain(foo)


@pytest.mark.parametrize("config", [{"max_message": 100_000}])
async def test_an_import_names_the_log_that_fits_no_message(ann, import_):
    lines = [state(), log(1, 1), entry(1, value="x" * 200_000)]
    [(line, error)] = failures(await import_(lines))
    assert (line, "max_message" in error) == (2, True), error
    assert await texts(ann) == []


async def test_a_page_tells_why_entries_are_missing(foo, ann):
    async def page(generation, first, last):
        wanted = [["ann", "history", generation, first, last]]
        [part] = await request(foo, "rewrite_entries", "chat/", wanted=wanted)
        return part["first"], *part["failures"]

    await ann.call(Chat.say, *"abcde")
    await ann.call(Chat.forget, "history", 4)
    await execute(foo, "delete from ck_log_entry where number < 5")
    [(generation,)] = await foo.store.database().read("select generation from ck_log")
    assert await page(generation, 1, 2) == (3,)
    assert await page(generation, 4, 5) == (4, "the store lacks entry 4")
    assert await page(generation + 1, 5, 5) == (
        5,
        "it was deleted or replaced meanwhile",
    )


async def test_a_rewrite_names_an_undeclared_log_once(at_foo, foo, ann):
    await ann.call(Chat.say, *"abcde")
    for table in "ck_log", "ck_log_entry":
        await execute(foo, f"update {table} set name = 'gone'")
    [(key, error)] = failures(await at_foo("entity", "rewrite", "chat"), "key")
    assert (key, "no log 'gone'" in error) == ("ann", True)


async def test_a_large_entry_waits_for_the_next_page(foo, ann):
    await ann.call(Chat.say, "short")
    await foo.entity(Chat, "bob").call(Chat.say, "x" * 1500)
    database = foo.store.database()
    wanted = await database.read(
        "select key, name, generation, 1, 1 from ck_log order by key"
    )
    for rest in wanted, wanted[1:]:
        [part] = await database.read_in_background(
            partial(log_pages._read_parts, "chat", rest, {}, 2000)
        )
        assert len(part["entries"]) == 1
