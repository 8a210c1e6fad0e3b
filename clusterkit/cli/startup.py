"""Start-up of `cluster-cli`: handle signals, and pause garbage collection.

Until the whole package is imported, no code of the program runs. Python would show a
traceback for a Ctrl-C; a SIGTERM or SIGHUP to a node would be lost, or kill it (see
`node/early_signals.py`). Python would also run garbage collections that find
nothing, since what is imported stays: they take a fifth of the time of a one-shot
command. Therefore the package imports this module first. It acts only in the program
itself: an application that imports clusterkit keeps its own signal handlers and
collector settings.
"""

from __future__ import annotations

import gc
import os
import signal
import sys
from itertools import pairwise
from typing import Final

from clusterkit.node import early_signals

INTERRUPTED: Final = 130
"""Exit status after Ctrl-C: 128 + SIGINT, as in shells."""


def is_the_program() -> bool:
    """Whether this process is `cluster-cli` or `python -m clusterkit`.

    Call it while the package is imported: until `-m` has found the module, Python sets
    `argv[0]` to "-m". Other checks are mistaken: other programs, such as pytest, have
    an option `-m` of their own, and `multiprocessing` passes `argv` on to the processes
    that it spawns.
    """
    script, words = sys.argv[0], sys.orig_argv
    if script == "-m":
        return ("-m", "clusterkit") in pairwise(words)
    name = os.path.basename(script)  # noqa: PTH119 - pathlib is not loaded yet
    return name == "cluster-cli" and script in words


def _end(*_: object) -> None:
    os._exit(INTERRUPTED)


def loaded() -> None:
    """End the start-up: Ctrl-C raises KeyboardInterrupt, and garbage is collected.

    Objects that exist now are excluded from collections, since they stay until the end.
    """
    if PROGRAM:
        gc.freeze()
        gc.enable()
    if signal.getsignal(signal.SIGINT) is _end:
        signal.signal(signal.SIGINT, signal.default_int_handler)


PROGRAM: Final = is_the_program()
"""Whether this process is `cluster-cli`, not an application that imports clusterkit."""

if PROGRAM:
    early_signals.hold()
    gc.disable()
    # A shell script starts background commands with SIGINT ignored: keep that.
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, _end)
