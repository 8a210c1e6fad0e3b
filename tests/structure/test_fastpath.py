"""A shortcut may decline, but it never refuses, drops or words an error."""

import ast
import re
from pathlib import Path

import pytest

import clusterkit
from clusterkit import errors, shortcuts

ROOT = Path(clusterkit.__file__).parent
ERRORS = {name for name, value in vars(errors).items() if isinstance(value, type)}
REFUSALS = re.compile(
    r"\w*(Error|Exception)|drop\w*|refuse\w*|fail\w*|expire|decline|log|log_\w+|logger"
    r"|full|no_actor|no_such_actor|not_awaited|too_large|report_\w+"
)
"""Functions that build an error, or answer, count or log with one."""

COUNTERS = {"drop_counts", "dropped", "refused", "undelivered"}


def name_of(node):
    return getattr(node, "id", None) or getattr(node, "attr", "")


def offences(text):
    """Return the lines that raise, build an error, log, or count a drop."""
    return [
        ast.unparse(node)
        for node in ast.walk(ast.parse(text))
        if isinstance(node, (ast.Raise, ast.Assert))
        or name_of(node) in COUNTERS
        or (
            isinstance(node, ast.Call)
            and (name_of(node.func) in ERRORS or REFUSALS.fullmatch(name_of(node.func)))
        )
    ]


@pytest.mark.parametrize(
    "text",
    [
        "raise error",
        "error = MailboxFull('full')",
        "error = errors.NoSuchActor(name)",
        "error = TypeError(text)",
        "error = runtime.backpressure.full(node, actor, event)",
        "runtime.inbound_calls.fail(origin, record, error)",
        "runtime.backpressure.refuse(process, peer, record)",
        "counts = runtime.drop_counts",
        "loop.dropped += 1",
        "log(logger, WARNING, 'lost')",
    ],
)
def test_each_kind_of_offence_is_found(text):
    assert offences(text)


def test_no_shortcut_raises_or_builds_an_error_or_counts_a_drop():
    paths = [*(ROOT / "runtime" / "fastpath").glob("*.py")]
    assert len(paths) > 1
    assert [(p.name, line) for p in paths for line in offences(p.read_text())] == []


def test_each_name_of_the_switch_turns_something_off():
    asked = set()
    for path in ROOT.rglob("*.py"):
        asked.update(re.findall(r'\bis_on\("(\w+)"\)', path.read_text()))
    through_trio = {"sleep", "task"}  # asked for in a loop
    assert asked | through_trio == set(shortcuts.NAMES)
