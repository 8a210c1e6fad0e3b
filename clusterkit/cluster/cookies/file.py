"""The cookie file: its format, the steps of a cookie rotation, reading and writing.

The file has one cookie per line. A node dials with the first one and accepts all of
them. Empty lines and lines that begin with `#` are ignored, except for a comment that
records the last step of a rotation. Lines that cannot be meant as cookies, such as the
fence of a pasted code block, are refused: everybody could guess them. The file is
replaced atomically, and only its owner can read it. `keyring` reloads it while a node
runs, and `follower` while a client runs.
"""

from __future__ import annotations

import logging
import os
import re
import secrets
from contextlib import suppress
from dataclasses import field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from clusterkit.errors import ConfigError
from clusterkit.frozen import frozen
from clusterkit.net.disk import read_required, sync, sync_folder
from clusterkit.structured_logging import log
from clusterkit.text.lines import lines_of
from clusterkit.wire.seal import checked_cookie

if TYPE_CHECKING:
    from collections.abc import Sequence

logger = logging.getLogger("clusterkit.cluster")

MAX_COOKIE: Final = 4096
"""Largest size of a cookie file, in bytes. A larger file was given by mistake."""

MAX_COOKIES: Final = 8
"""Cookies that a node can accept at once. A rotation needs two. Each one costs one more
check for every wrong proof, and one more scrypt when a node starts."""

STEPS: Final = 3
"""Steps of a rotation: accept the new cookie, dial with it, drop the old one."""

_DECORATION: Final = re.compile(
    r"[!-/:-@[-`{-~]+"  # such as ---, or ``` around a block of code
    r"|(```|~~~)\s*\w*"
    r"|;(?=.*\s|\D*$).*|(//|--|/\*|<!--)\s.*"  # a comment in another language
)
"""A line that is left out, since it is neither a cookie nor a comment."""

_OTHER_FILE: Final = re.compile(
    r"-----(BEGIN|END) .*|<(!doctype|\?xml|/?(html|head|title|body|center|h1|hr|p|pre|code)\b).*",
    re.IGNORECASE,
)
"""A line of a key file or a web page. The other lines of such a file are not cookies
either."""

_BINARY: Final = re.compile("[\0-\x08\x0e-\x1f\x7f]")
"""Control characters that no editor writes."""

_STEP: Final = re.compile(rf"# step ([1-{STEPS - 1}]) of {STEPS}\b.*")
_NOTES: Final = {
    1: "the second cookie is new; it is accepted, and dials in the next step",
    2: "the first cookie is new; the second one is dropped in the next step",
}


@frozen
class CookieFile:
    """The content of a cookie file.

    Attributes:
        cookies: At least one. The node dials with the first.
        step: The last step of the current rotation; 0 if there is none.
        comments: Other comments, which are kept.
        refused: The numbers of lines that cannot be meant as cookies.
    """

    cookies: tuple[bytes, ...] = field(repr=False)
    step: int = 0
    comments: tuple[str, ...] = ()
    refused: tuple[int, ...] = ()

    @classmethod
    def parse(cls, content: bytes, what: str) -> CookieFile:
        """Parse the content of a file.

        Args:
            content: The bytes.
            what: Description of the file for errors.

        Raises:
            ConfigError: It is not text, or has no cookie or too many.
        """
        cookies, comments, refused = [], [], []
        for line in lines_of(content, what):
            text, where = line.text.strip(), f"line {line.number} of {what}"
            # Random bytes may begin with `#`, too.
            if text.startswith("#") and not _BINARY.search(text):
                comments.append(text)
                continue
            _check_text(text, where)
            if _DECORATION.fullmatch(text):
                refused.append(line.number)
                comments.append(f"# {text}")
            elif text:
                cookies.append(text.encode())
        if refused and not cookies:
            raise ConfigError(
                f"{what} has no cookie: {_numbered(refused)} cannot be meant as one"
            )
        checked_cookie(b"".join(cookies), what)
        if len(cookies) > MAX_COOKIES:
            raise ConfigError(
                f"{what} has {len(cookies)} cookies; the limit is {MAX_COOKIES}"
            )
        steps = [int(found[1]) for c in comments if (found := _STEP.fullmatch(c))]
        return cls(
            tuple(cookies),
            steps[-1] if steps else 0,
            tuple(c for c in comments if not _STEP.fullmatch(c)),
            tuple(refused),
        )

    def to_bytes(self) -> bytes:
        """Return the content of the file."""
        lines = list(self.comments)
        if self.step:
            lines.append(f"# step {self.step} of {STEPS}: {_NOTES[self.step]}")
        lines += [cookie.decode() for cookie in self.cookies]
        return ("\n".join(lines) + "\n").encode()

    def rotated(self, fresh: bytes) -> CookieFile:
        """Return the content of the file after the next step of the rotation.

        Args:
            fresh: The new cookie; used in the first step only.

        Raises:
            ConfigError: The number of cookies does not fit the recorded step.
        """
        cookies = self.cookies
        if len(cookies) != (2 if self.step else 1):
            count = f"the cookie file has {len(cookies)} cookies"
            raise ConfigError(f"{count}, {_remedy(self.step)}")
        if self.step == 0:
            return CookieFile((*cookies, fresh), 1, self.comments)
        if self.step == 1:
            return CookieFile((cookies[1], cookies[0]), 2, self.comments)
        return CookieFile(cookies[:1], 0, self.comments)


def read_cookie_file(path: str | Path) -> CookieFile:
    """Read a cookie file.

    Raises:
        ConfigError: The file does not exist, has no valid content, or its mode lets
            others read it. The mode is checked for root, too.
    """
    file = Path(path).expanduser()
    found = parse_cookie_file(file)
    if found.refused:
        lines = _numbered(found.refused)
        remedy = "delete what is neither a cookie nor a comment with #"
        fields = {"file": file, "refused": lines, "remedy": remedy}
        log(logger, logging.WARNING, "cookie_lines_refused", **fields)
    return found


def parse_cookie_file(file: Path) -> CookieFile:
    """Read like `read_cookie_file`, but do not log refused lines."""
    content = read_private(file, "the cookie file")
    return CookieFile.parse(content, f"the cookie file {file}")


def read_private(file: Path, what: str) -> bytes:
    """Return the content of a file that only its owner can read.

    Args:
        file: The file.
        what: Description of the file for errors.

    Raises:
        ConfigError: The file cannot be read, is too large, or its mode lets others read
            it. The mode is checked for root, too.
    """
    content, mode = read_required(file, MAX_COOKIE, what)
    if mode & (0o037 if _is_from_systemd(file) else 0o077):
        raise ConfigError(f"others can read {file}; run: chmod 600 {file}")
    return content


def _is_from_systemd(file: Path) -> bool:
    """Return whether a file is a credential that systemd gives to this service.

    With `User=` in the unit it belongs to root, and an ACL lets that user read it. The
    mode then shows the mask of the ACL in place of the group's rights, which are none.
    """
    folder = os.environ.get("CREDENTIALS_DIRECTORY")
    return bool(folder) and file.resolve().parent == Path(str(folder)).resolve()


def write_cookie_file(
    path: str | Path, content: CookieFile, *, instead_of: CookieFile | None = None
) -> None:
    """Replace an existing cookie file atomically; the owner stays the same.

    A symbolic link is kept, and its target is replaced.

    Args:
        path: The file.
        content: The new content.
        instead_of: The content that the file must have before; None for any.

    Raises:
        ConfigError: The file cannot be written, or its content is not `instead_of`.
    """
    file = Path(path).expanduser()
    try:
        _replace(file.resolve(strict=True), content.to_bytes(), instead_of)
    except OSError as error:
        raise ConfigError(f"cannot write {file}: {error.strerror}") from error


def write_private(file: Path, content: bytes) -> Path:
    """Write a temporary file next to `file`, readable by its owner only.

    Returns:
        Its path.

    Raises:
        OSError: It cannot be written.
    """
    fresh = file.with_name(f".{file.name}.{secrets.token_hex(4)}")
    descriptor = os.open(fresh, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        with os.fdopen(descriptor, "wb") as out:
            out.write(content)
            out.flush()
            sync(descriptor)
    except OSError:
        fresh.unlink()
        raise
    return fresh


def _replace(file: Path, content: bytes, instead_of: CookieFile | None) -> None:
    before = file.stat()
    fresh = write_private(file, content)
    try:
        made = fresh.stat()
        if (before.st_uid, before.st_gid) != (made.st_uid, made.st_gid):
            # If root writes the file, the node's user must still be able to read it.
            os.chown(fresh, before.st_uid, before.st_gid)
        _check_unchanged(file, instead_of)  # as late as possible
        fresh.replace(file)
    except (OSError, ConfigError):
        with suppress(OSError):
            fresh.unlink()
        raise
    sync_folder(file.parent)


def _check_unchanged(file: Path, before: CookieFile | None) -> None:
    """Check that nobody else has changed the file.

    Another operator may be rotating the cookie, too. Nodes may already use that operator's
    new cookie, and overwriting the file would lose it.

    Raises:
        ConfigError: The content is not `before`.
    """
    if before is not None and read_cookie_file(file) != before:
        raise ConfigError(
            f"another process changed {file} meanwhile: check it, then try again"
        )


def _check_text(text: str, what: str) -> None:
    """Check that a line may be a cookie.

    Random bytes are refused: each newline among them would split the cookie. So are
    lines of other files.

    Raises:
        ConfigError: It is not printable text, or belongs to a key or a web page.
    """
    if not text.isprintable():
        raise ConfigError(
            f"{what} has control characters; a cookie must be a line of text"
        )
    if _OTHER_FILE.fullmatch(text):
        raise ConfigError(
            f"{what} belongs to a key or a web page; a cookie must be a line of text "
            "that nobody else knows"
        )


def _numbered(lines: Sequence[int]) -> str:
    return f"line{'s' * (len(lines) > 1)} {', '.join(map(str, lines))}"


def _remedy(step: int) -> str:
    """Return the end of the error for a file with the wrong number of cookies."""
    if step:
        return f"but after step {step} of {STEPS} it must have two"
    return (
        "but no comment about a rotation. Delete all but one of them. Or, during a "
        f"rotation, add a line: `# step 1 of {STEPS}` if the second cookie is new, "
        f"`# step 2 of {STEPS}` if the first one is"
    )
