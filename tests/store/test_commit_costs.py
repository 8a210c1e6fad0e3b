"""Each statement of a commit reads a few pages for each of its rows, on PostgreSQL.

That holds however many other rows its entity has, and whatever the statistics say.
`test_query_plans` runs the statements with few rows each, for entities that have no backlog.
"""

# ruff: noqa: F811 - the fixture `store`

import importlib
import re
from pathlib import Path

import pytest

import clusterkit
from clusterkit.store.state.compare_and_set import Save, SaveBatch
from clusterkit.store.state.statements import CommitStatement
from tests.store.open_transactions import store  # noqa: F401

BACKLOG = 5_000
FAILED = 1_000_000
"""The `due` and the id of the failed posts begin here."""

SPARE, PER_ROW = 60, 30
"""The buffers that a commit may read, and the rows and index entries."""

ROWS = [
    "ck_state select 'k', n, 1, n, ''",
    "ck_answer select 'k', 'k', n, n, ''",
    "ck_post select 'k', 'k', 0, -n, 's', 0, 0, '', ''",
    f"ck_post select 'k', 'k', {FAILED} + n, {FAILED} + n, n, 0, 1, '', ''",
    "ck_task select 'k', 'k', n, 't', n, 'parked', 0, 0, 0, ''",
    "ck_task_outcome select 'k', 'k', 't', n, n, 'done', n, n, '', '', ''",
    "ck_intent select 'k', 'k', n, '', 0",
    "ck_reminder select 'k/tasks', 'k', n, n, 0, 0, n",
    "ck_reminder select 'k', n, 'r', n, 0, 0, n",  # `max_reminders` bounds those of one key
    "ck_log select 'k', n, 'h', 1, 1, 1, 'h'",
    "ck_log_entry select 'k', 'k', 'h', 1, n, 0, ''",
]

GIVEN = {
    "alarm_deleted": lambda n: (str(n),),
    "alarm_set": lambda n: (str(n), 1),
    "answered": lambda n: (str(n), 1, b""),
    "cancelled": lambda n: (1, "k", "k", "k", str(n)),
    "forgotten": lambda n: (str(n),),
    "fulfilled": lambda n: (str(n),),
    "intended": lambda n: (str(n), "", 0),
    "log_entries": lambda n: ("h", 1, BACKLOG + n, 0, b""),
    "log_heads": lambda n: ("h", n, 1, 1, "h"),
    "log_started": lambda n: (n,),
    "log_trimmed": lambda n: ("h", 1, n, n),
    "marked": lambda n: (BACKLOG + n, "t", "", "running", 0, 0, 0, b""),
    "outcome_kept": lambda n: ("t", str(n), n, "done", 0, 0, "", "", b"", b""),
    "outcome_removed": lambda n: ("t", str(n)),
    "posted": lambda _: ("k", "k", "s", b""),
    "postponed": lambda n: (FAILED + n, FAILED + n, 9, 2, "e"),
    "postponed_new": lambda n: (0, -n, 9, 1, "e"),
    "reminder_changed": lambda n: (str(n), 1),
    "reminded": lambda n: ("k", "k", str(n), 1, 0, 0, 1),
    "steps_deleted": lambda n: (str(n), f"{n}!"),
    "taken": lambda n: (0, -n),
    "unmarked": lambda n: (n,),
    "updated": lambda n: (n, "t", "running", 0, 0, 0, b""),
}
"""By the name of a statement, its row that concerns the row `n` of the backlog."""

OF_DELETIONS = ["log_abandoned", "log_cleared", "log_control_rows", "log_marked"]
"""A commit has one row of these for an entity."""

MAY_GROW = ["cleared"]
"""A deletion searches its backlog for its own posts. An index on the sender would slow each post."""


def statements():
    top, found = Path(clusterkit.__file__).parents[1], {}
    for path in top.glob("clusterkit/**/*.py"):
        for name in re.findall(r"(\w+): Final = CommitStatement\(", path.read_text()):
            module = ".".join(path.relative_to(top).with_suffix("").parts)
            statement = getattr(importlib.import_module(module), name)
            assert isinstance(statement, CommitStatement)
            found[statement.name] = statement
    return found


def fill(session):
    for rows in ROWS:
        session.execute(f"insert into {rows} from generate_series(1, {BACKLOG}) n")


def for_each_table(session, sql):
    for table in {rows.split()[0] for rows in ROWS}:
        session.execute(sql.format(table))


def cost(store, session, statement, rows):
    """Return the buffers or the entries that a commit reads, whichever are more."""
    text, columns = SaveBatch(
        [Save("k", "k", 0, 1, b"", rows={statement: rows})]
    )._build()
    with store.index_entries(session) as entries:
        session.execute("savepoint unchanged")
        explain = "explain (analyze, buffers, timing off, format json)"
        [([plan],)] = session.execute(f"{explain} {text}", **columns)
        session.execute("rollback to unchanged")
    nodes = [plan["Plan"], *plan["Plan"]["Plans"]]
    parts = [node for node in nodes if "part_" in node.get("Subplan Name", "part_")]
    buffers = sum(n["Shared Hit Blocks"] + n["Shared Read Blocks"] for n in parts)
    return max(buffers, *entries)


@pytest.mark.parametrize(
    "statistics",
    ["fresh", "of an old snapshot", "none"],
)
def test_no_statement_of_a_commit_grows_with_the_backlog(store, statistics):
    session = store.session()
    session.execute("reset all")
    if statistics == "of an old snapshot":  # they say that the tables are empty
        store.begin()
        fill(session)
        for_each_table(session, "delete from {0}; analyze {0}")
    fill(session)
    if statistics == "fresh":
        for_each_table(session, "analyze {}")

    found = statements()
    assert sorted(found) == sorted([*GIVEN, *OF_DELETIONS, *MAY_GROW])
    cases = [(name, [(0,)]) for name in OF_DELETIONS] + [
        (name, [row(BACKLOG - n) for n in range(size)])
        for name, row in GIVEN.items()
        for size in (1, 10, 200)
    ]
    faults = [
        f"{name} reads {read} for {len(rows)} rows"
        for name, rows in cases
        if (read := cost(store, session, found[name], rows))
        > SPARE + PER_ROW * len(rows)
    ]
    assert not faults, "\n".join(faults)
