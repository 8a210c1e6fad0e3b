"""Passes `sys.path` on to a new Python process, since `manage.py` may have added to it."""

from __future__ import annotations

import os
import sys
from typing import Final

_ORIGINAL: Final = "_CLUSTERKIT_PYTHONPATH"


def environment_with_import_path() -> dict[str, str]:
    """Return the environment for a new Python process that must find the same modules as this."""
    # Python ignores an entry that is a `Path`.
    path = [entry for entry in sys.path if type(entry) is str]
    return {
        _ORIGINAL: os.environ.get("PYTHONPATH", ""),
        **os.environ,
        "PYTHONPATH": os.pathsep.join(path),
    }


def restore_import_path() -> None:
    """In the new process, undo the change that `environment_with_import_path` made to `PYTHONPATH`.

    A task may start a program that runs on another version of Python. With our standard
    library in its path, that program would crash.
    """
    if original := os.environ.pop(_ORIGINAL, None):
        os.environ["PYTHONPATH"] = original
    elif original is not None:
        del os.environ["PYTHONPATH"]
