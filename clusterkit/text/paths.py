"""Paths as people type them into variables, files and arguments.

Only a shell removes quotes and expands `$HOME`. Service managers and containers pass
both on, and a folder of that name would be made.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

from clusterkit.errors import ConfigError
from clusterkit.text.quotes import unquoted

_VARIABLE: Final = re.compile(r"\$(?:(\w+)|\{(\w+)\})", re.ASCII)


def typed_path(text: str, folder: str | os.PathLike[str] = "") -> str:
    """Return the path that a typed one stands for.

    White space and quotes around it are dropped, and variables such as `$HOME` are
    expanded. `~` and unknown variables stay. A path that exists exactly as it is
    written is returned unchanged.

    Args:
        text: The typed path.
        folder: The folder that a relative path starts from.
    """
    meant = _VARIABLE.sub(_value, unquoted(text))
    return text if meant != text and _exists(Path(folder, text)) else meant


def full_path(text: str) -> str:
    """Return the path that a typed one stands for, with `~` expanded.

    Raises:
        ConfigError: It has a variable that is not set, or `~user` for an unknown user.
    """
    meant = typed_path(text)
    unknown = _VARIABLE.search(meant)
    if unknown and not _exists(Path(meant)):
        raise ConfigError(
            f"{text!r:.100} contains {unknown[0]:.100}, but there is no such variable; "
            "write the path out"
        )
    try:
        return str(Path(meant).expanduser())
    except RuntimeError as error:
        raise ConfigError(
            f"{text!r:.100} names the home folder of an unknown user"
        ) from error


def _value(found: re.Match[str]) -> str:
    return os.environ.get(found[1] or found[2]) or found[0]


def _exists(path: Path) -> bool:
    """Whether a file exists, or the folder for it if that has a `$` in its name."""
    try:
        return path.exists() or ("$" in str(path.parent) and path.parent.exists())
    except (OSError, ValueError):  # too long, or with a zero
        return False
