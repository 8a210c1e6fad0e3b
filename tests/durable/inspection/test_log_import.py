"""A host compares, stages and commits the logs of an import."""

import json
from dataclasses import dataclass

import pytest
import trio

from clusterkit import DurableEntity, Log, call
from clusterkit.cli.entity.row_lines import MAX_NUMBER
from clusterkit.config import MIB
from clusterkit.errors import ClusterError, ConfigError
from tests.durable.diaries import STORE, host, in_order, once
from tests.durable.inspection.repairs import request

SAME = {"differing": [], "refused": None}
DIFFERS = {"differing": ["lines"], "refused": None}
ANOTHER = "its log lines has other entries already; --overwrite replaces them"


@dataclass
class Line:
    text: str = ""


class Chat(DurableEntity[Line], kind="chat"):
    lines = Log(Line, version=2, migrate=lambda old, _: {"text": old})
    drafts = Log(Line)

    @call
    async def say(self, text, seconds=0):
        await trio.sleep(seconds)
        return self.lines.append(Line(text))


def row(state, version=1):
    return json.dumps(
        {"version": version, "state": state}, separators=(",", ":")
    ).encode()


def line(text, **more):
    return row({"text": text, **more}, 2)


def part(*rows, name="lines", generation=0, first=1):
    entries = [[n, 99 + n, data] for n, data in enumerate(rows, first)]
    return [name, generation, first, first + len(rows) - 1, entries]


async def take(node, *parts, overwrite=True, also=()):
    logs = [one[:4] for one in (*also, *parts) if one[1]]
    values = {"parts": [*parts], "logs": logs, "overwrite": overwrite}
    return await request(node, "take_entries", "chat/k", **values)


async def write(node, *parts, **values):
    values = {"data": row({"text": ""}), "overwrite": True, **values}
    logs = [one[:4] for one in parts]
    return await request(node, "write_with_logs", "chat/k", logs=logs, **values)


async def host_with(sim, *rows):
    node, staged = await host(sim, Chat), part(*rows, generation=7)
    assert await take(node, staged) == SAME
    assert await write(node, staged) == "created"
    return node


async def texts(node, log=Chat.lines):
    return [entry.value.text for entry in await node.entity(Chat, "k").read(log)]


@once
async def test_a_log_differs_by_any_number_time_or_value(sim):
    a, b, c = map(line, "abc")
    node = await host_with(sim, a, b, c)
    *head, entries = whole = part(a, b, c)
    for some in entries, entries[:1], entries[:2], entries[1:]:
        assert await take(node, [*head, some]) == SAME
    for other in part(a, b), part(b, c, first=2), part(a, c, c), [*head, [[1, 5, a]]]:
        assert await take(node, other) == DIFFERS
        refusal = {"differing": [], "refused": ["lines", 0, ANOTHER]}
        assert await take(node, other, overwrite=False) == refusal
    sim.store(STORE).execute("delete from ck_log_entry where number = 3")
    assert await take(node, whole) == DIFFERS


@once
async def test_entries_are_the_same_in_any_version(sim):
    node, forms = await host_with(sim, line("a")), (row("a"), line("a"))
    for stored in forms:
        sim.store(STORE).execute("update ck_log_entry set data = :data", data=stored)
        for given in forms:
            assert await take(node, part(given)) == SAME
    sim.store(STORE).execute("update ck_log_entry set data = :data", data=row("a", 3))
    assert await take(node, part(row("a"))) == DIFFERS


@once
async def test_an_entry_equals_its_copy_although_each_migration_differs(sim):
    class Stamped(Chat, kind="chat"):
        lines = Log(Line, version=2, migrate=lambda *_: {"text": str(next(stamps))})

    stamps = iter(range(100))
    node = await host(sim, Stamped)
    await node.call("chat/k", "say", "a")
    sim.store(STORE).execute("update ck_log_entry set at = 100, data = :d", d=row("a"))
    assert await take(node, part(row("a"))) == SAME


@once
async def test_stored_entries_may_be_much_larger_than_the_same_ones_in_a_file(sim):
    node = await host_with(sim, row("a"), row("a"))
    padded = row("a")[:-1].ljust(MIB - 1) + b"}"
    sim.store(STORE).execute("update ck_log_entry set data = :data", data=padded)
    assert await take(node, part(row("a"), row("a"))) == SAME


@once
async def test_a_refusal_names_the_entry_or_else_the_log(sim):
    node, room = await host(sim, Chat), MIB - len(line(""))
    answer = await take(node, part(line("x" * room), line("x" * (room + 1))))
    cause = "entry 2 of lines: it has 1,048,577 bytes; the limit is 1,048,576"
    assert answer == {"differing": [], "refused": ["lines", 2, cause]}
    answer = await take(node, part(line("a"), name="gone"))
    assert answer["refused"] == [
        "gone",
        0,
        "Chat has no log 'gone'; it has drafts, lines",
    ]


@once
async def test_an_import_replaces_only_the_logs_that_it_names(sim):
    node = await host(sim, Chat)
    both = (
        part(line("a"), generation=7),
        part(row({"text": "d"}), name="drafts", generation=8),
    )
    assert await take(node, *both) == SAME
    await write(node, *both)
    await trio.sleep(5)
    await take(node, new := part(line("b"), generation=9))
    with pytest.raises(ConfigError, match=ANOTHER):
        await write(node, new, overwrite=False)
    assert await write(node, new) == "replaced"
    await trio.sleep(5)
    assert (await texts(node), await texts(node, Chat.drafts)) == (["b"], ["d"])
    execute = sim.store(STORE).execute
    assert execute("select generation from ck_log_entry order by 1") == [(8,), (9,)]
    assert execute("select declared from ck_log") == [("drafts lines",)] * 2


@once
async def test_a_stored_state_in_another_form_is_no_obstacle(sim):
    node = await host_with(sim, line("a"))
    update = "update ck_state set value = :value where kind = 'chat'"
    sim.store(STORE).execute(update, value=row({}))
    assert await write(node, data=row({"text": "new"}), overwrite=False) == "exists"
    assert await write(node, overwrite=False) == "replaced"


@once
async def test_an_import_waits_for_a_turn_and_the_entity_goes_on_from_it(sim):
    node = await host_with(sim, line("a"))
    await take(node, new := part(line("b"), generation=8, first=5))
    slow = node.call("chat/k", "say", "slow", 1)
    assert await in_order(slow, write(node, new), apart=0.5) == [2, "replaced"]
    assert await node.call("chat/k", "say", "c") == 6
    assert await texts(node) == ["b", "c"]


@once
async def test_each_part_keeps_all_staged_logs_for_nine_more_minutes(sim):
    def pause(seconds):
        sim.store(STORE).execute(
            f"update ck_log_removal set due = due - {seconds}000000"
        )

    node = await host(sim, Chat)
    first, second = (
        part(line("a"), generation=7),
        part(row({}), name="drafts", generation=8),
    )
    await take(node, first, also=[second])
    pause(535)
    await take(node, second, also=[first])
    pause(535)
    assert await write(node, first) == "created"
    pause(10)
    for step in take, write:
        with pytest.raises(ClusterError, match="its log drafts has paused too long"):
            await step(node, second)


@once
async def test_warnings_about_a_state_come_only_on_request(sim):
    node = await host(sim, Chat)
    assert await write(node, data=row({"text": "a"})) == "created"
    assert (await write(node, data=row({}), notes=True)).splitlines() == [
        "replaced",
        "reset, as the input lacks it: state.text",
    ]
    assert await write(node, data=row({"text": "a", "txet": 1})) == "replaced"


@once
async def test_a_log_goes_on_from_the_highest_number_that_a_file_may_have(sim):
    node = await host(sim, Chat)
    await take(node, staged := part(line("a"), generation=7, first=MAX_NUMBER))
    await write(node, staged)
    assert await node.call("chat/k", "say", "b") == MAX_NUMBER + 1
    assert await texts(node) == ["a", "b"]


@once
async def test_warnings_compare_an_entry_with_the_stored_one(sim):
    node = await host_with(sim, line("a"))
    for stored in row("a"), line(5):  # one migrates, and the other does not load
        sim.store(STORE).execute("update ck_log_entry set data = :data", data=stored)
        answer = await take(node, part(row({}, 2), generation=8))
        assert answer["notes"] == [
            "log lines: reset, as the input lacks it: entry.text"
        ]


@once
async def test_an_answer_has_the_first_hundred_warnings(sim):
    names = [f"f{n:03}" for n in range(102)]
    wide = part(line("a", **dict.fromkeys(names)), generation=7)
    assert (await take(await host(sim, Chat), wide))["notes"] == [
        f"log lines: Line has no field {name!r}; it is stored, but not used"
        for name in names[:100]
    ]
