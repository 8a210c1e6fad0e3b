"""Finds the SQL in the source, and measures what each statement reads when it runs.

PostgreSQL's `auto_explain` logs EXPLAIN ANALYZE of the very run, with its parameters, its
settings and its kept plan. SQLite's plans have no numbers, so its steps are counted.
"""

import ast
import json
import re
import sqlite3
import threading
from pathlib import Path

import clusterkit
from clusterkit.store.engine import Query, Transaction
from clusterkit.store.state.compare_and_set import SaveBatch

MAX_ROWS = 5_000
"""Rows that one scan may visit. A page has 1,000, and each filled group 20,000 or more."""

SPARE_BUFFERS, BUFFERS_PER_ROW = 350, 6
"""Buffers that one scan may read. They reveal the entries that it skips within an index:
100,000 take 600. The first call of a function in a session takes 200."""

MAX_STEPS = 120_000
"""Instructions of one statement in SQLite. A row of a page takes up to 100, and one that
is skipped about 10."""

AUTO_EXPLAIN = {
    "session_preload_libraries": "auto_explain",
    "auto_explain.log_min_duration": 0,
    "auto_explain.log_analyze": "on",
    "auto_explain.log_buffers": "on",
    "auto_explain.log_timing": "off",
    "auto_explain.log_format": "json",
}

OF_DJANGO = r"^(django|composition/table_queues)/"
"""Matches the places of the statements that only the app for Django runs."""

_SQL = re.compile(r"\b(from|into|update|join) (ck_|\0 (where|set)\b)")
_PLACEHOLDER = re.compile(r"\{+\w*\}+|<\w+>")
_STRIDE = 100


def one_line(text):
    return " ".join(text.split())


def statements_in_source():
    """Return the place of each string with SQL on a table, and the pattern of its text."""
    package, found = Path(clusterkit.__file__).parent, {}
    for path in sorted(package.rglob("*.py")):
        source = path.read_text()
        if not re.search(r"\bck_|\.execute", source):
            continue
        constants = set()  # those with SQL, which a later string may extend
        for statement in ast.parse(source).body:
            for line, text, names in _strings(statement):
                template = one_line(_PLACEHOLDER.sub("\0", text))
                is_sql = _SQL.search(template) or names & constants
                if is_sql and not template.startswith("create "):
                    pieces = (re.escape(p.strip()) for p in template.split("\0"))
                    pattern = re.compile(".*".join(filter(None, pieces)))
                    found[f"{path.relative_to(package)}:{line}", template] = pattern
                    if isinstance(statement, ast.AnnAssign):
                        constants.add(statement.target.id)
    return found


def _strings(node):
    """Yield each string but docstrings: its line, its text, and the names filled in.

    NUL stands for what is filled in.
    """
    match node:
        case ast.Expr(value=ast.Constant()):
            pass
        case ast.Constant(value=str(text)):
            yield node.lineno, text, set()
        case ast.JoinedStr(values=values):
            pieces = (v.value if isinstance(v, ast.Constant) else "\0" for v in values)
            names = {n.id for n in ast.walk(node) if isinstance(n, ast.Name)}
            yield node.lineno, "".join(pieces), names
        case _:
            for child in ast.iter_child_nodes(node):
                yield from _strings(child)


class Recorder:
    """Notes the statements of all nodes in this process.

    Attributes:
        steps: The most instructions that each template took in SQLite; 0 on PostgreSQL.
    """

    def __init__(self, monkeypatch):
        self.steps = {}
        self._unseen = statements_in_source()
        self._thread = threading.local()
        connect = sqlite3.connect

        def counting(*args, **options):
            connection = connect(*args, **options)
            connection.set_progress_handler(self._count, _STRIDE)
            return connection

        monkeypatch.setattr(sqlite3, "connect", counting)
        for name in ("execute", "execute_by_index"):
            method = self._recording(getattr(Transaction, name))
            monkeypatch.setattr(Transaction, name, method)
        # So that the statement of a batch passes through `execute`, too.
        monkeypatch.setattr(SaveBatch, "result", Query.result)

    def never_run(self):
        """Return the place and text of each statement in the source that has not run."""
        templates = list(self.steps.copy())
        self._unseen = {
            where: pattern
            for where, pattern in self._unseen.items()
            if not any(map(pattern.search, templates))
        }
        return [f"{place}: {text}".replace("\0", "…") for place, text in self._unseen]

    def scans_in_sqlite(self):
        """Return each statement that took too many steps, with their number."""
        steps = self.steps.copy()
        return {text: f"{n:,} steps" for text, n in steps.items() if n > MAX_STEPS}

    def _count(self):
        self._thread.steps = getattr(self._thread, "steps", 0) + _STRIDE

    def _recording(self, method):
        def execute(transaction, template, /, **parameters):
            self._thread.steps = 0
            rows = method(transaction, template, **parameters)
            text = one_line(template)
            self.steps[text] = max(self._thread.steps, self.steps.get(text, 0))
            return rows

        return execute


def plans_in(log):
    """Return the plans in the log of a server."""
    decode = json.JSONDecoder().raw_decode
    return [decode(log, at.end())[0] for at in re.finditer(r" plan:\s+(?=\{)", log)]


def scans_in_postgres(plans):
    """Return each statement with a scan that read too much, with what it read."""
    return {
        one_line(plan["Query Text"]): scan
        for plan in plans
        for scan in _long_scans(plan["Plan"])
    }


def _long_scans(node):
    children = node.get("Plans", [])
    name = node.get("Index Name") or node.get("Relation Name", "")
    # A scan by ctid counts the buffers of the query that has found its rows.
    if (
        node["Node Type"] != "Tid Scan"
        and "Scan" in node["Node Type"]
        and name.startswith(("ck_", "clusterkit_"))
    ):
        removed = sum(n for key, n in node.items() if key.startswith("Rows Removed"))
        loops = node["Actual Loops"]
        rows = (node["Actual Rows"] + removed) * loops
        buffers = _buffers(node) - sum(map(_buffers, children))
        allowed = SPARE_BUFFERS + BUFFERS_PER_ROW * (rows + loops)
        if rows > MAX_ROWS or buffers > allowed:
            yield f"{node['Node Type']} of {name}: {rows:,} rows, {buffers:,} buffers"
    for child in children:
        yield from _long_scans(child)


def _buffers(node):
    return node["Shared Hit Blocks"] + node["Shared Read Blocks"]
