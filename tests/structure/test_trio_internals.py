"""Only a few modules name what trio does not document."""

import ast
import re
from pathlib import Path

import trio
from trio._core import _run

import clusterkit

ROOT = Path(clusterkit.__file__).parent
TASK = {"RUNNING", "_runner", "_cancel_status", "effectively_cancelled"}
ANYTHING = {
    "trio_internals.py",
    "testing/virtual_clock.py",
    "aio/same_thread/driver.py",
    "net/read_watch.py",
    "runtime/run_queue.py",
    "runtime/process/open_scopes.py",
}
INLINED = {"runtime/fastpath/send.py": TASK, "runtime/thread_guard.py": {"RUNNING"}}

CLASSES = (
    _run.Task,
    _run.Nursery,
    _run.Runner,
    trio.CancelScope,
    trio.Cancelled,
    trio.Event,
    trio.Lock,
    trio.lowlevel.ParkingLot,
    trio.lowlevel.TrioToken,
)
PRIVATE = {name for cls in CLASSES for name in dir(cls) if re.match("_[a-z]", name)}
INTERNAL = {"GLOBAL_RUN_CONTEXT", "effectively_cancelled", "runq", "io_manager"}
OURS = {
    ("blocking/process_node.py", "_runner"),  # a job's
    ("aio/timeout.py", "_tasks"),  # asyncio's
}


def private_names(text):
    found = set(re.findall(r"\btrio(?:\.\w+)*\._[a-z]\w*", text))
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.ImportFrom):
            names = {alias.name for alias in node.names}
            if re.match(r"trio\b", node.module or ""):
                found |= {name for name in names if name.startswith("_")}
            elif node.module == "clusterkit.trio_internals":
                found |= names & {"RUNNING"}
        elif isinstance(node, ast.Attribute) and node.attr in PRIVATE | INTERNAL:
            is_own = getattr(node.value, "id", "") == "self"
            found |= set() if is_own else {node.attr}
    return found


def test_each_way_to_name_a_private_part_is_found():
    for text in (
        "from trio._core import x",
        "from trio import _core",
        "sys.modules['trio._core._run']",
        "task._next_send",
        "runner.runq",
        "from clusterkit.trio_internals import RUNNING",
    ):
        assert private_names(text), text


def test_only_the_shortcuts_and_the_virtual_clock_name_private_parts_of_trio():
    hint = re.compile(rf"trio\S*\._|trio\S* import|SLF001|{'|'.join(INTERNAL)}|RUNNING")
    found = set()
    for path in ROOT.rglob("*.py"):
        module, text = path.relative_to(ROOT).as_posix(), path.read_text()
        if module not in ANYTHING and (hint.search(text) or "metrics/" in module):
            names = private_names(text) - INLINED.get(module, set())
            found |= {(module, name) for name in names}
    assert found - OURS == set()
