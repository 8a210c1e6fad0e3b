"""`in_process` in whole programs: scripts, `cluster-cli run`, signals and Django."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.fronts.processes import work
from tests.promises import Promise
from tests.waiting import TIMEOUT, eventually

ROOT = Path(__file__).parents[3]

SCRIPT = """
import asyncio, atexit, dataclasses, multiprocessing, os
from clusterkit import aio, blocking

@dataclasses.dataclass
class Point:
    x: int

def double(point):
    assert dataclasses.fields(point)[0].type is int
    return Point(2 * point.x)

def main():
    print("began", asyncio.run(aio.in_process(abs, -1)), flush=True)
    assert blocking.in_process(double, Point(2)) == Point(4)
    print("doubled", flush=True)
"""
GUARD = 'if __name__ == "__main__":\n    '
IN_A_WORKER = """blocking.in_process(abs, 0)
    worker = multiprocessing.get_context({!r}).Process(target=main, daemon=True)
    worker.start()
    worker.join()
"""
STARTS = {
    "plain": "main()",
    "at exit": "atexit.register(main)",
    "forked worker": IN_A_WORKER.format("fork"),
    "spawned worker": IN_A_WORKER.format("spawn"),
}

DJANGO = """
import os, django
from clusterkit import blocking

os.environ["DJANGO_SETTINGS_MODULE"] = "settings"
django.setup()
import report
print(blocking.in_process(report.table))
"""
REPORT = """
from django.contrib.contenttypes.models import ContentType

def table():
    return ContentType._meta.db_table
"""


@contextmanager
def python(folder, *words, **variables):
    with subprocess.Popen(
        [sys.executable, *words],
        cwd=folder,
        env=os.environ | {"PYTHONPATH": str(ROOT)} | variables,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def output_of(folder, *words):
    with python(folder, *words) as process:
        # The children share these pipes, so this also waits for their end.
        return process.communicate(timeout=TIMEOUT)


@Promise("child-ends-with-parent")
@pytest.mark.parametrize("start", STARTS)
def test_a_script_uses_its_own_functions_and_classes(tmp_path, start):
    (tmp_path / "script.py").write_text(SCRIPT + GUARD + STARTS[start])
    assert output_of(tmp_path, "script.py") == ("began 1\ndoubled\n", "")


def test_a_script_without_a_guard_never_runs_twice(tmp_path):
    (tmp_path / "script.py").write_text(SCRIPT + "main()")
    output, errors = output_of(tmp_path, "script.py")
    assert output == "began 1\n"
    assert 'under `if __name__ == "__main__":`' in errors


def test_a_function_without_a_file_is_refused(tmp_path):
    assert "to a module" in output_of(tmp_path, "-c", SCRIPT + "main()")[1]


LOGGING = """
import logging, logging.config, sys
from clusterkit import blocking

logging.config.dictConfig({"version": 1})  # it disables the loggers that exist
logging.basicConfig(stream=sys.stdout, format="%(exc_info).7s")
logger = logging.getLogger("script")

def fail():
    logger.info("", exc_info=KeyError())

def main():
    logger.setLevel(logging.INFO)
    blocking.in_process(fail)
"""


def test_a_child_keeps_the_handlers_that_its_imports_make(tmp_path):
    (tmp_path / "script.py").write_text(LOGGING + GUARD + "main()")
    assert output_of(tmp_path, "script.py") == ("(<class\nKeyError\n", "")


def test_a_child_can_import_models(tmp_path):
    pytest.importorskip("django")
    apps = 'INSTALLED_APPS = ["django.contrib.contenttypes"]'
    (tmp_path / "settings.py").write_text(apps)
    (tmp_path / "report.py").write_text(REPORT)
    assert output_of(tmp_path, "-c", DJANGO) == ("django_content_type\n", "")


def busy_node(folder, function):
    words = (
        "-m",
        "clusterkit",
        "run",
        "a",
        "--port=0",
        f"--actor=b={work.__name__}:Busy",
    )
    variables = {"CLUSTERKIT_COOKIE": "a cookie that is long enough for a test"}
    return python(
        folder, *words, WORK=function, XDG_STATE_HOME=str(folder), **variables
    )


@Promise("child-ignores-signals")
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM], ids=["INT", "TERM"])
async def test_a_call_finishes_after_a_signal_to_all_processes(tmp_path, number):
    file = tmp_path / "pids"
    with busy_node(tmp_path, "until_deleted") as node:
        await eventually(file.exists)
        for pid in node.pid, *work.announced(file):
            os.killpg(os.getpgid(pid), number)
        file.unlink()
        assert "Traceback" not in node.communicate(timeout=TIMEOUT)[1]
    assert (tmp_path / "result").read_text() == "finished"


@Promise("child-ends-with-parent")
async def test_a_killed_node_leaves_no_orphan(tmp_path):
    file = tmp_path / "pids"
    with busy_node(tmp_path, "hold_the_gil") as node:
        await eventually(file.exists)
        group = os.getpgid(work.announced(file)[0])
        node.kill()
        try:
            await eventually(
                lambda: not any(map(work.is_running, work.announced(file)))
            )
        except BaseException:
            os.killpg(group, signal.SIGKILL)
            raise
