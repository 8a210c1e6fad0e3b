"""A line of 1,000 runs costs as much as one of 10. `pytest -s` prints the figures."""

# ruff: noqa: F811 - the fixture `store`

import sys
from functools import partial

import trio

from clusterkit.store.state.load_query import read_subquery
from clusterkit.store.tasks.line_rows import (
    SPAN,
    LineRequest,
    find_run,
    lowest_id,
    read_first,
)
from clusterkit.store.tasks.loads import TASK_RECORDS
from clusterkit.testing import simulate
from tests.durable.runs.tills import Tills, first_waits
from tests.store.open_transactions import store  # noqa: F401

SIZES = 10, 1000
TIMES = 4


def costs_with(size):
    """Return the bytecodes of Python and the steps of SQLite for each kind of work."""
    costs, counts = {}, [0, 0]

    def count_step():
        counts[1] += 1

    def trace(frame, event, _):
        frame.f_trace_opcodes, frame.f_trace_lines = True, False
        counts[0] += event == "opcode"
        return trace

    async def main(sim):
        tills = await Tills(sim, first_waits).deploy()
        keys = await tills.post(*[0] * TIMES)
        await tills.do(*[0] * (size - TIMES))

        async def measure(name, work, pause=0.0):
            """Keep the cheapest, since periodic work falls into some."""
            found, earlier = [], sys.gettrace()
            for _ in range(TIMES):
                await trio.sleep(pause)
                counts[:] = 0, 0
                tills.store._connection.set_progress_handler(count_step, 1)
                sys.settrace(trace)
                try:
                    await work()
                    await trio.sleep(0.05)
                finally:
                    sys.settrace(earlier)
                found.append([*counts])
            costs[name] = [*map(min, zip(*found, strict=True))]

        await measure("load", tills.do, pause=10)
        assert tills.loads == 1 + TIMES
        await measure("call", tills.do)
        await measure("post", lambda: tills.till().post(tills.cls.pay, 0))
        await measure(
            "cold post", lambda: tills.till().post(tills.cls.pay, 0), pause=10
        )
        ids = [task["id"] for task in await tills.listed(limit=2 * TIMES + 1)]
        await measure("page", lambda: tills.listed(limit=2, after=f"till/k/{ids[1]}"))
        cancel = partial(tills.tasks, "cancel", of="till/k")
        await measure("cancel", lambda: cancel(id=ids.pop()), pause=0.2)
        await measure("next run", lambda: tills.do(keys.pop(0)), pause=0.2)
        assert tills.hooks == [("cancelled", None)] * TIMES

    simulate(main, seed=0)
    return costs


def test_no_work_grows_with_the_line():
    costs_with(SIZES[0])  # it fills the caches
    short, long = map(costs_with, SIZES)
    print(short, long, sep="\n")  # noqa: T201
    for name, counts in long.items():
        for count, least in zip(counts, short[name], strict=True):
            assert 0 < count <= 1.2 * least, name


def test_postgres_reads_no_more_of_a_long_line(store):
    session, low, entries = store.session(), lowest_id("pay", ""), []
    for size in SIZES:
        key = f"k{size}"
        session.execute(
            f"""insert into ck_task select 'till', '{key}', case n when 0 then 1 else {low} + n end,
            'pay/run', '', 'parked', 0, 0, 0, '' from generate_series(0, {size}) n"""
        )
    session.execute("reset all")
    for size in SIZES:
        first = LineRequest("till", f"k{size}", low, low + SPAN, "pay/run", "", 2)
        with store.index_entries(session) as counts:
            [records] = read_subquery([first[:2]], TASK_RECORDS, session)
            [runs] = read_first([first], session)
            [last] = find_run("till", f"k{size}", size, session)
        assert last[0] == low + size
        assert (len(records), [run[0] - low for run in runs]) == (1, [1, 2])
        entries += counts
    print(entries)  # noqa: T201
    assert entries[1] <= entries[0] <= 10
