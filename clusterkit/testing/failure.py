"""What a simulated test says when it fails: how to repeat the run, and a picture."""

from __future__ import annotations

import os
import shlex
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Any

from clusterkit.runtime.faults import describe
from clusterkit.testing.diagram import draw
from clusterkit.testing.runner import SEEDS_VARIABLE

if TYPE_CHECKING:
    from clusterkit.testing.sim import ClusterSimulation


def report(error: BaseException, simulation: ClusterSimulation, request: Any) -> None:
    """Add notes to the error that ended a simulated test.

    Args:
        error: The error. It has a note with the seed already.
        simulation: The simulation that it ended.
        request: pytest's fixture of that name; None if pytest does not run the test.
    """
    if not _is_failure(error):
        return
    error.add_note(f"repeat it: {command(simulation.seed, request)}")
    if simulation.recording is not None:
        name = "simulation" if request is None else request.node.name
        title = f"{name}, seed {simulation.seed}"
        picture = draw(simulation.recording, title, _first_line(error))
        file = _write(picture, f"seed-{simulation.seed}.svg", request)
        error.add_note(f"look at it: {file}")


def _first_line(error: BaseException) -> str:
    """Return what an error says, without the group that a nursery puts around it."""
    while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    return describe(error).partition("\n")[0]


def _write(picture: str, name: str, request: Any) -> str:
    """Write a picture; return the path of its file, or why there is none."""
    try:
        file = _folder(request) / name
        file.write_text(picture, encoding="utf-8")
    except OSError as failure:  # the test's own error matters more
        return f"the picture could not be written ({failure})"
    return str(file)


def _folder(request: Any) -> Path:
    """Return the test's `tmp_path`, or a new folder if it has none."""
    if request is None or not request.config.pluginmanager.has_plugin("tmpdir"):
        return Path(tempfile.mkdtemp(prefix="clusterkit-"))
    folder: Path = request.getfixturevalue("tmp_path")
    return folder


def command(seed: int, request: Any) -> str:
    """Return the command for a shell that runs a test with one seed only.

    Args:
        seed: The seed.
        request: As for `report`. Without it, this is the command that runs now.
    """
    words = sys.orig_argv
    if request is not None:
        file = os.path.relpath(request.path)
        test = "::".join([file, *request.node.nodeid.split("::")[1:]])
        words = ["python", "-m", "pytest", test]
    return f"{SEEDS_VARIABLE}={seed} {shlex.join(words)}"


def _is_failure(error: BaseException) -> bool:
    """Return whether a test has failed, not been skipped or interrupted."""
    pytest = sys.modules.get("pytest")
    if pytest is not None and isinstance(error, pytest.skip.Exception):
        return False
    return not isinstance(error, (KeyboardInterrupt, SystemExit))
