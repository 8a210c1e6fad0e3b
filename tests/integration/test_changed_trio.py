"""Nodes work on a trio whose private parts have changed; the simulator says if it cannot."""

import json
import os
import re
import shutil
import subprocess
import sys
from contextvars import Context
from functools import partial
from pathlib import Path
from threading import Event

import pytest
import trio

from clusterkit import trio_internals

PROGRAM = Path(__file__).with_name("on_changed_trio.py")
QUEUE, WATCH = ["run_queue"], ["read_watch"]
SLEEP, TASK = [*WATCH, *QUEUE, "sleep"], [*WATCH, *QUEUE, "task"]
RESCHEDULE = r"(?m)^        assert task\._runner is self\n"
BATCH = r"batch\.sort\(key=lambda t: t\._counter\)"
ABORT = r"task\._abort_func = msg\.abort_func"
INDENT = "\n" + 24 * " "

# Each change has what it replaces, the shortcuts that it ends, and whether the simulator
# still works.
CHANGES = {
    "type check in reschedule": (
        {
            RESCHEDULE: r"\g<0>        if not isinstance(next_send, "
            "(Outcome, BaseException, type(None))): raise TypeError('no outcome')\n"
        },
        SLEEP,
        False,
    ),
    "type check in the loop": (
        {
            r"next_send = task\._next_send\n": r"\g<0>" + 16 * " " + "assert "
            "isinstance(next_send, (Outcome, BaseException, type(None)))\n"
        },
        SLEEP,
        False,
    ),
    "a request serves once": (
        {ABORT: rf"\g<0>{INDENT}object.__setattr__(msg, 'abort_func', None)"},
        SLEEP,
        True,
    ),
    "sleep data stays": ({r"task\.custom_sleep_data = None": "pass"}, SLEEP, True),
    "renamed attributes": (
        {r"\b_cancel_status\b": "_status", r"\b_runner\b": "_loop", r"runner=self,": "loop=self,"},
        ["open_scopes", *TASK],
        True,
    ),
    "renamed context": ({"GLOBAL_RUN_CONTEXT": "THREAD_STATE"}, TASK, False),
    "cancelled means only the innermost scope": (
        {
            r"\beffectively_cancelled\b": "is_cancelled",
            r"(?m)^    def encloses\(": "    effectively_cancelled = property("
            r"lambda self: self._scope.cancel_called)\n\g<0>",
        },
        TASK,
        True,
    ),
    "tasks must be native coroutines": (
        {r"coro = python_wrapper\(coro\)": "raise TypeError(coro)"},
        TASK,
        True,
    ),
    "renamed end of a task": ({r"(def |runner\.)task_exited\(": r"\1finish("}, QUEUE, True),
    "renamed wait": ({r"\bWaitTaskRescheduled\b": "Wait"}, QUEUE, False),
    "a step holds its task twice": (
        {r"task = batch\.pop\(\)": "task = again = batch.pop()"},
        QUEUE,
        True,
    ),
    "renamed reader": ({r"\bread_task\b": "reader"}, WATCH, True),
    "renamed run queue": ({r"\brunq\b": "ready"}, [], False),
    "renamed generator": ({r"\b_r\b": "_random"}, [], False),
    "no switch for a fixed order": ({BATCH: "pass"}, [], False),
}  # fmt: skip


def changed_copy(folder, replacements):
    ignored = shutil.ignore_patterns("_tests", "_tools")
    copy = shutil.copytree(Path(trio.__file__).parent, folder / "trio", ignore=ignored)
    unused = set(replacements)
    for path in copy.rglob("*.py"):
        text = before = path.read_text()
        for pattern, replacement in replacements.items():
            text, count = re.subn(pattern, replacement, text)
            unused -= {pattern} if count else set()
        if text != before:
            path.write_text(text)
    if unused:
        pytest.skip(f"the source of this trio does not have {unused}")


@pytest.mark.parametrize("change", CHANGES)
def test_nodes_work_and_the_simulator_works_or_says_why_not(change, tmp_path):
    replacements, ended, simulates = CHANGES[change]
    changed_copy(tmp_path, replacements)
    path = os.pathsep.join([str(tmp_path), *filter(None, [os.getenv("PYTHONPATH")])])
    done = subprocess.run(
        [sys.executable, "-P", PROGRAM],
        env={**os.environ, "PYTHONPATH": path},
        capture_output=True,
        text=True,
        check=False,
        timeout=100,
    )
    assert done.returncode == 0, done.stderr
    used, failed, simulated = json.loads(done.stdout)
    assert Path(used).is_relative_to(tmp_path)
    assert failed == ended
    if simulates:
        assert simulated == 5
    else:
        assert f"the simulator does not work with trio {trio.__version__}" in simulated


@pytest.mark.skipif(
    "task" in trio_internals.FAILED, reason="it fails for another cause"
)
@pytest.mark.parametrize(
    ("kind", "tie"), [(trio.lowlevel.Task, "lock"), (Context, "token")]
)
def test_reference_counts_that_hide_a_tie_are_noticed(monkeypatch, kind, tie):
    count = sys.getrefcount
    monkeypatch.setattr(
        sys, "getrefcount", lambda x: 1 if type(x) is kind else count(x)
    )
    failure = trio_internals.failure_of(partial(trio.run, trio_internals._probe_task))
    assert f"{tie} is a tie" in str(failure)


def test_a_probe_that_hangs_has_failed(monkeypatch):
    monkeypatch.setattr(trio_internals, "PROBE_SECONDS", 0.01)
    released = Event()
    assert trio_internals.failure_of(released.wait) == "it did not end"
    released.set()


async def test_a_probe_can_start_an_event_loop_within_another():
    assert trio_internals.failure_of(lambda: trio.run(trio.sleep, 0)) is None
