"""PEM files as people save them.

OpenSSL skips a certificate whose first line is indented, as one from a YAML file is, or
comes after a byte order mark, and reads the others without an error. A CA would be
missing. `PemFile` finds all parts of a file, and gives OpenSSL a file that it reads in
full.
"""

from __future__ import annotations

import re
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryFile
from typing import TYPE_CHECKING, Final

from clusterkit.errors import ConfigError
from clusterkit.frozen import frozen
from clusterkit.net.disk import read_required
from clusterkit.text.lines import lines_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.net.tls.config import FilePath

MAX_PEM: Final = 1024 * 1024
"""Most bytes of a certificate or key file: several times the size of a bundle of all
public CAs."""

CERTIFICATE: Final = "-----BEGIN CERTIFICATE-----"

_DASHES: Final = "[-\u2010-\u2015\u2212]{2,}"
"""Hyphens, and the dashes that word processors put in their place."""

_EDGE: Final = re.compile(rf"{_DASHES} ?(BEGIN|END) ([A-Z0-9 ]+?) ?{_DASHES}")

_BLOCK: Final = re.compile(
    r"^-----BEGIN (.*)-----\n(?:(?!-----).*\n)*-----END \1-----$", re.MULTILINE
)

_BEGIN: Final = re.compile("^-----BEGIN ", re.MULTILINE)

_AROUND: Final = " \t\"',>\u00a0\u200b\u200c\u200d\u2060\ufeff"
"""What YAML, JSON, mails and web pages put around a line; no line of PEM begins or ends
with it."""


@frozen
class PemFile:
    """The content of a PEM file.

    Attributes:
        path: Its path.
        text: Its text in the form that OpenSSL reads in full.
        is_plain: Whether the file itself has that form.
        damage: Which certificate or key has no end; "" if all have one.
    """

    path: str
    text: str
    is_plain: bool
    damage: str = ""

    def __str__(self) -> str:
        return self.path

    @property
    def blocks(self) -> list[str]:
        """The certificates and keys, each from its `BEGIN` to its `END`."""
        return [found[0] for found in _BLOCK.finditer(self.text)]

    @contextmanager
    def readable(self) -> Iterator[str]:
        """Yield the path of a file that OpenSSL reads in full.

        It has no name in any folder, since it may hold a private key.

        Raises:
            OSError: There is no room for it.
        """
        if self.is_plain:
            yield self.path
            return
        with TemporaryFile() as file:
            file.write(self.text.encode())
            file.seek(0)
            yield f"/dev/fd/{file.fileno()}"


def read_pem(path: FilePath, what: str, mark: str) -> PemFile:
    """Read a PEM file.

    Args:
        path: The file.
        what: Description of its content for errors.
        mark: What one of its lines must contain.

    Raises:
        ConfigError: The file cannot be read, is not UTF-8, or has no such line.
    """
    file = Path(path).expanduser()
    content, _ = read_required(file, MAX_PEM, f"the {what}")
    lines = "\n".join(line.text for line in lines_of(content, file))
    lines = lines.replace(r"\n", "\n")  # as JSON and many variables have line ends
    text = "".join(f"{_bare(line)}\n" for line in lines.split("\n"))
    if mark not in text:
        raise ConfigError(f"{file} has no {what}: no line contains {mark}")
    damage = _damage(text, str(file))
    text = _BLOCK.sub(_without_empty_lines, text)
    as_it_is = content.replace(b"\r\n", b"\n").rstrip(b"\n")
    is_plain = text.encode().rstrip(b"\n") == as_it_is
    return PemFile(str(file), text, is_plain, damage)


def _bare(line: str) -> str:
    """Return a line without what is around it, and with hyphens in place of dashes."""
    bare = line.strip(_AROUND)
    edge = _EDGE.fullmatch(bare)
    return f"-----{edge[1]} {edge[2]}-----" if edge else bare


def _without_empty_lines(part: re.Match[str]) -> str:
    """Return a certificate or key without empty lines; they belong after a header."""
    return part[0] if ":" in part[0] else re.sub("\n+", "\n", part[0])


def _damage(text: str, path: str) -> str:
    """Return which part of a file has no end; "" if all have one."""
    whole = {found.start() for found in _BLOCK.finditer(text)}
    cut = (found.start() for found in _BEGIN.finditer(text))
    first = next((start for start in cut if start not in whole), None)
    if first is None:
        return ""
    line = text.count("\n", 0, first) + 1
    return f"the part that begins in line {line} of {path} has no end"
