"""The history of typed lines, kept between runs without cookies."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from clusterkit.cluster.cookies.file import parse_cookie_file
from clusterkit.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from prompt_toolkit.history import History

_GIVES_COOKIE = ("-a", "--key", "cookie", "CLUSTERKIT_COOKIE")


def state_folder(environ: Mapping[str, str] = os.environ) -> Path:
    """Return the folder for files that are kept between runs.

    It is `$XDG_STATE_HOME/clusterkit`, by default in `~/.local/state`. As the XDG base
    directory specification demands, a relative path is ignored.
    """
    home = Path(environ.get("XDG_STATE_HOME", ""))
    if not home.is_absolute():
        home = Path("~/.local/state").expanduser()
    return home / "clusterkit"


def is_secret(line: str, cookies: Iterable[bytes]) -> bool:
    """Whether a line must not be saved, because it contains a cookie or may do so."""
    words = line.replace("=", " ").split()
    if any(word == flag for word in words for flag in _GIVES_COOKIE):
        return True
    # The value of `-a` may be in the same word.
    if any(word.startswith("-a") for word in words):
        return True
    typed = line.encode(errors="surrogateescape")
    return any(cookie in typed for cookie in cookies)


def open_history(
    folder: Path, cookies: Iterable[bytes], cookie_file: Path | None = None
) -> History:
    """Return the history in `folder`, or one in memory if it cannot be written.

    Args:
        folder: The folder; it is created if needed, readable by its owner only.
        cookies: The cookies in use; lines that contain one are not saved.
        cookie_file: The file that they come from. Its later cookies count, too.
    """
    from prompt_toolkit.history import FileHistory, InMemoryHistory

    known = set(cookies)

    class KeptHistory(FileHistory):
        """A history file without lines that may contain a cookie."""

        def store_string(self, string: str) -> None:
            if cookie_file is not None:
                with suppress(ConfigError):  # the next dial reports it
                    known.update(parse_cookie_file(cookie_file).cookies)
            if not is_secret(string, known):
                with suppress(OSError, UnicodeError):  # the line stays in memory
                    file.touch(mode=0o600)
                    super().store_string(string)

    file = folder / "history"
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        file.touch(mode=0o600)
        with file.open("a+b"):
            pass
    except OSError:
        return InMemoryHistory()
    return KeptHistory(str(file))
