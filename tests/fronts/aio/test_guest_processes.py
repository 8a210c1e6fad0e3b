"""Signals, forks and exits of real processes whose node is a guest of their loop."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from clusterkit import shortcuts

PROGRAM = Path(__file__).with_name("guest_program.py")
ENDED = {"trio ended", "loop ended"}


def play(way, runner, scene, number=None):
    """Run a scene; return its exit code, its lines and its errors."""
    loop, _, public = way.partition("-")
    with subprocess.Popen(
        [sys.executable, PROGRAM, loop, runner, scene],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env={**os.environ, shortcuts.VARIABLE: "guest" if public else ""},
        # A shell lets its background jobs ignore SIGINT.
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # noqa: PLW1509
    ) as process:
        try:
            if number is not None:
                assert process.stdout.readline() == "ready\n"
                process.send_signal(number)
            out, errors = process.communicate(timeout=60)
        finally:
            process.kill()
    return process.returncode, out.splitlines(), errors


@pytest.mark.parametrize(
    ("way", "scene"), [("asyncio", "busy"), ("uvloop-public", "idle")]
)
def test_ctrl_c_ends_the_actors_and_then_the_program(way, scene):
    code, lines, errors = play(way, "run", scene, signal.SIGINT)
    assert (code, set(lines)) == (-signal.SIGINT, ENDED), errors
    assert errors.endswith("KeyboardInterrupt\n")


def test_sigterm_ends_a_node_that_serves():
    code, lines, errors = play("uvloop", "run", "serve", signal.SIGTERM)
    assert (code, set(lines), errors) == (0, ENDED, "")


@pytest.mark.parametrize(
    ("way", "runner"),
    [("asyncio", "run"), ("uvloop-public", "stopped")],
)
def test_a_block_that_stays_open_ends_with_the_program(way, runner):
    code, lines, errors = play(way, runner, "leave_open")
    assert (code, set(lines), errors) == (0, ENDED, "")


def test_after_its_loop_is_closed_only_actors_on_trio_end_in_order():
    code, lines, errors = play("asyncio", "closed", "leave_open")
    assert (code, lines) == (0, ["trio ended"])
    assert "Event loop is closed" in errors


@pytest.mark.parametrize("way", ["asyncio", "asyncio-public"])
def test_a_forked_child_has_its_own_trio_and_leaves_the_parent_alone(way):
    code, lines, errors = play(way, "run", "fork")
    said = [line for line in lines if line not in ENDED]
    assert (code, said, errors) == (0, ["refused: True", "child", "parent"], "")
