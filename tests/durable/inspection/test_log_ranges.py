"""The pages in which a tool reads or rewrites ranges of logs."""

from types import SimpleNamespace
from typing import Literal

import pytest
import trio.testing

from clusterkit import DurableEntity, Log, call
from clusterkit.errors import BadArguments
from clusterkit.inspection.export_pages import ENVELOPE
from clusterkit.inspection.logs import pages
from clusterkit.inspection.logs.pages import (
    ENTRY_BYTES,
    TimeSlice,
    entry_page,
)
from tests.durable.diaries import STORE, host, once
from tests.durable.inspection.repairs import request

OLD, NEW = b'{"version":1,"state":"A"}', b'{"version":2,"state":"a"}'
SIZE = len(NEW) + ENTRY_BYTES


class Grades(DurableEntity[int], kind="grades"):
    marks = Log(Literal["a"], version=2, migrate=lambda old, _: old.lower())

    @call
    def add(self, times):
        for _ in range(times):
            self.marks.append("a")


async def ranges(sim, *lengths, **config):
    """Start a host with logs at the keys 0, 1 and so on; return it and their ranges."""
    node = await host(sim, Grades, **config)
    for key, length in enumerate(lengths):
        await node.call(f"grades/{key}", "add", length)
    query = "select key, name, generation, first, last from ck_log order by key"
    return node, [*map(list, sim.store(STORE).execute(query))]


def set_data(sim, data, where):
    sim.store(STORE).execute(f"update ck_log_entry set data = :d where {where}", d=data)


async def parts(node, wanted, room=2**22):
    values = {"table": "entries", "after": wanted, "room": room + ENVELOPE}
    return await request(node, "page_with_logs", "grades/", **values)


async def numbers(*arguments):
    return [[n for n, *_ in part["entries"]] for part in await parts(*arguments)]


@pytest.mark.parametrize("wanted", [[], [7], [["k", "log"]], [["k", "log", 1, "1", 2]]])
async def test_malformed_ranges_are_refused(wanted):
    with pytest.raises(BadArguments, match="no ranges of logs"):
        await entry_page(None, wanted, 100)


@once
async def test_a_page_takes_half_of_a_message_and_at_least_one_entry(sim):
    node, wanted = await ranges(sim, 3, 2, 1)
    for room, expected in [
        (SIZE, [[1]]),
        (4 * SIZE - 1, [[1]]),
        (4 * SIZE, [[1, 2]]),
        (8 * SIZE - 1, [[1, 2, 3]]),
        (8 * SIZE, [[1, 2, 3], [1]]),
        (12 * SIZE - 1, [[1, 2, 3], [1, 2]]),
        (12 * SIZE, [[1, 2, 3], [1, 2], [1]]),
    ]:
        assert await numbers(node, wanted, room) == expected, room
    failure = "entry 1 does not fit into a message"
    assert await parts(node, wanted, SIZE - 1) == [
        {"entries": [], "first": 1, "next": 2, "failures": [failure]}
    ]


@once
async def test_a_full_page_takes_no_further_range(sim, monkeypatch):
    node, wanted = await ranges(sim, 2, 1, 1)
    empty = ["9", "marks", 1, 5, 4]
    assert await numbers(node, [wanted[0], empty], 4 * SIZE) == [[1, 2]]
    _, last = await parts(node, [wanted[0], empty], 4 * SIZE + 2)
    assert last == {"entries": [], "first": 5, "next": 5, "failures": []}
    for most, expected in enumerate([[[1]], [[1, 2]], [[1, 2], [1]]], 1):
        monkeypatch.setattr(pages, "PAGE", most)
        assert await numbers(node, wanted) == expected


@once
async def test_no_range_overtakes_an_entry_that_waits_for_the_next_page(sim):
    node, wanted = await ranges(sim, 1, 2, 1)
    set_data(sim, b"x" * 2000, "number = 2")
    assert await numbers(node, wanted, 3000) == [[1], [1]]
    set_data(sim, b"x" * 2000, "key = '1'")
    assert await numbers(node, wanted, 3000) == [[1]]


@once
async def test_a_page_is_bounded_also_if_a_message_has_more_room(sim):
    node, wanted = await ranges(sim, 2001)
    assert await numbers(node, wanted) == [[*range(1, 2001)]]
    for excess, expected in (0, [1, 2]), (1, [1]):
        set_data(sim, b"x" * (2**19 - SIZE - ENTRY_BYTES + excess), "number = 1")
        assert await numbers(node, wanted) == [expected]


@once
async def test_a_part_ends_at_a_gap_and_the_next_gives_up_the_range(sim):
    node, [whole] = await ranges(sim, 4)
    sim.store(STORE).execute("delete from ck_log_entry where number = 2")
    assert await numbers(node, [whole]) == [[1]]
    lacking, gone = await parts(node, [[*whole[:3], 2, 4], ["9", *whole[1:]]])
    assert (lacking["next"], *lacking["failures"]) == (5, "the store lacks entry 2")
    assert (gone["next"], *gone["failures"]) == (
        5,
        "it was deleted or replaced meanwhile",
    )


@once
async def test_a_rewrite_changes_the_old_entries_of_one_page(sim, monkeypatch):
    monkeypatch.setattr(pages, "PAGE", 5)
    node, wanted = await ranges(sim, 1, 5, 1)
    set_data(sim, OLD, "number <> 2")
    sim.store(STORE).execute(
        "update ck_log_entry set at = 0"
    )  # an import gives any time
    assert await request(node, "rewrite_entries", "grades/", wanted=wanted) == [
        {"first": 1, "next": 2, "failures": [], "rewritten": 1},
        {"first": 1, "next": 5, "failures": [], "rewritten": 3},
    ]
    query = "select at, data from ck_log_entry order by key, number"
    assert sim.store(STORE).execute(query) == [(0, NEW)] * 5 + [(0, OLD)] * 2


@pytest.mark.parametrize("show_values", [True, False])
@once
async def test_a_rewrite_quotes_a_wrong_entry_only_with_show_values(sim, show_values):
    node, wanted = await ranges(sim, 2, show_values=show_values)
    set_data(sim, b'{"version":2,"state":"private"}', "number = 1")
    set_data(sim, OLD, "number = 2")
    [part] = await request(node, "rewrite_entries", "grades/", wanted=wanted)
    [failure] = part["failures"]
    assert ("private" in failure, part["rewritten"]) == (show_values, 1)


@once
async def test_a_rewrite_skips_all_of_an_undeclared_log(sim, monkeypatch):
    monkeypatch.setattr(pages, "PAGE", 2)
    node, [whole] = await ranges(sim, 5)
    sim.store(STORE).execute("update ck_log_entry set name = 'gone'")
    wanted = [["0", "gone", *whole[2:]]]
    failure = "Grades has no log 'gone'; it has marks"
    assert await request(node, "rewrite_entries", "grades/", wanted=wanted) == [
        {"first": 1, "next": 6, "failures": [failure], "rewritten": 0}
    ]


async def test_a_loop_over_rows_pauses_after_each_five_milliseconds():
    now = 0
    time_slice = TimeSlice(SimpleNamespace(runtime=SimpleNamespace(now=lambda: now)))
    for _ in range(2):
        now += 0.005
        with trio.testing.assert_no_checkpoints():
            await time_slice.pause_if_over()
        now += 0.001
        with trio.testing.assert_checkpoints():
            await time_slice.pause_if_over()
