"""Changes one file of a copy of the checkout for a while, and runs tests there."""

import os
import re
import resource
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from importlib.util import cache_from_source
from pathlib import Path

PYTEST = [sys.executable, "-m", "pytest", "-q", "-p", "no:randomly"]


@contextmanager
def planted(path, changed):
    def write(code):
        path.write_text(code)
        # Python would miss a change of the same size within the same second.
        Path(cache_from_source(path)).unlink(missing_ok=True)

    original = path.read_text()
    try:
        write(changed)
        yield
    finally:
        write(original)


def run(tests, cpu_seconds, timeout=40):
    """Return the verdict and its reason, or None if the tests pass."""
    log = Path("mutant.log")
    command = [*PYTEST, "-x", "--tb=line", f"--timeout={timeout}", *tests]
    with log.open("w") as file:
        process = subprocess.Popen(command, stdout=file, stderr=file, process_group=0)
    try:
        resource.prlimit(process.pid, resource.RLIMIT_CPU, (cpu_seconds, cpu_seconds))
        status = process.wait(timeout + 2 * cpu_seconds)
    except subprocess.TimeoutExpired:
        status = None
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)  # with the servers that it has left
        process.wait()
    output = log.read_text()
    if status is None or "from pytest-timeout" in output:
        return "unclear", "a test hangs, or the machine is busy"
    if status == -signal.SIGKILL:
        return "killed", f"the tests used up {cpu_seconds} s of CPU time"
    if failure := re.search(r"^(FAILED|ERROR|ImportError) \S.*", output, re.MULTILINE):
        return "killed", failure[0]
    return ("unclear", output[-300:]) if status else None
