"""How long a process takes to import, and a one-shot command to answer.

    startup.py import   what `import clusterkit` takes beyond `import trio`
    startup.py cli      `cluster-cli ping` to a node that runs

Both are whole processes, from spawn to exit; medians of a few. They find their
bytecode, as those of an installed package do: one run before them writes it.
"""

from __future__ import annotations

import subprocess
import sys
from statistics import median
from time import perf_counter
from typing import TYPE_CHECKING

import measure
from measure import COOKIE, Result
from processes import HERE, Failed, environment, last_line, serving

if TYPE_CHECKING:
    from collections.abc import Callable

TIMES = 9


def process_ms(*arguments: str) -> float:
    """Return the milliseconds that a Python process with `arguments` takes.

    Raises:
        Failed: It exits with another status than 0.
    """
    variables = environment() | {"CLUSTERKIT_COOKIE": COOKIE}
    variables.pop("PYTHONDONTWRITEBYTECODE", None)
    begun = perf_counter()
    done = subprocess.run(
        [sys.executable, *arguments],
        check=False,
        capture_output=True,
        text=True,
        env=variables,
    )
    if done.returncode:
        raise Failed(f"{' '.join(arguments)}: {last_line(done.stderr)}")
    return (perf_counter() - begun) * 1e3


def typical(sample: Callable[[], float]) -> float:
    """Return the median of some samples, after one that does not count."""
    sample()
    return median(sample() for _ in range(TIMES))


def import_ms() -> float:
    """Return what clusterkit adds. Both run in turn: a machine's speed drifts by more."""
    return process_ms("-c", "import clusterkit") - process_ms("-c", "import trio")


def command_ms() -> float:
    """Return the milliseconds of `cluster-cli ping`, spoken to a running node.

    Raises:
        Failed: The node or the command does not work.
    """
    with serving([sys.executable, str(HERE / "workloads.py"), "server"]) as port:
        return typical(lambda: process_ms("-m", "clusterkit", "-p", port, "ping"))


def run(kind: str) -> Result:
    """Time the start of one kind of process."""
    if kind == "cli":
        return {"cli_ms": command_ms()}
    return {"import_ms": typical(import_ms)}


if __name__ == "__main__":
    measure.emit(run(sys.argv[1]))
