"""Decodes text as people save it, and splits it into lines.

Editors save the same text in several forms: with a byte order mark, in UTF-16, with
other line ends. Every text file and standard input is read here, so that the form makes
no difference. A line in an unknown encoding is marked and not guessed: in a cookie or
an address, a wrong letter would go unnoticed.
"""

from __future__ import annotations

import re
from codecs import BOM_UTF16_BE, BOM_UTF16_LE, getincrementaldecoder
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from codecs import IncrementalDecoder
    from collections.abc import Iterable, Sequence

NOT_TEXT: Final = "it is not UTF-8 text; save it as UTF-8"
"""What is wrong with a line that `NumberedLine.is_text` marks, for error messages."""

MOST_NAMED: Final = 10
"""Number of mistakes of one kind that a message names."""

_BROKEN: Final = re.compile("[\0\ud800-\udfff]")
"""What bytes become that are not text: half characters; and zeros, which UTF-16 without
its mark has between the letters."""

_MARK: Final = "\ufeff"
_BEGUN_MARKS: Final = (b"", BOM_UTF16_LE[:1], BOM_UTF16_BE[:1])
_CUT: Final = "\udfff"  # for a last byte that is half of a UTF-16 unit
_SEPARATORS: Final = re.compile("[\v\x85\u2028\u2029]")
"""What word processors, web pages and chats put in place of line ends."""


class NumberedLine(NamedTuple):
    """One line: its number, from 1, and its text without the line end.

    Bytes that are not text are half characters in it.
    """

    number: int
    text: str

    @property
    def is_text(self) -> bool:
        """Whether the whole line is text."""
        return not _BROKEN.search(self.text)


class LineReader:
    """Splits bytes into lines as they arrive.

    A line ends with LF, CRLF or CR. The text is UTF-16 if it begins with the mark of
    UTF-16, else UTF-8. Byte order marks are dropped at the start of every line, because
    files are also joined together.
    """

    def __init__(self) -> None:
        self._head = b""
        self._decoder: IncrementalDecoder | None = None
        self._rest: list[str] = []  # the pieces of a line that has not ended
        self._after_cr = False
        self._number = 0

    def __repr__(self) -> str:
        return f"<LineReader {self._number} lines>"

    def feed(self, data: bytes) -> list[NumberedLine]:
        """Return the lines that end in `data`; the last one may be incomplete."""
        return self._split(self._decoded(data))

    def end(self) -> list[NumberedLine]:
        """Return the last line, if the text does not end with a line end."""
        text = self._decoded(b"", final=True)
        return self._split(text + "\n" if text or any(self._rest) else "")

    def _decoded(self, data: bytes, *, final: bool = False) -> str:
        if self._decoder is None:
            self._head += data
            if self._head in _BEGUN_MARKS and not final:
                return ""
            data, self._head = self._head, b""
            self._decoder, data = _decoder_for(data)
        text = self._decoder.decode(data)
        if final:
            try:
                text += self._decoder.decode(b"", final=True)
            except UnicodeDecodeError:
                text += _CUT
        return text

    def _split(self, text: str) -> list[NumberedLine]:
        if not text:
            return []
        if self._after_cr:
            text = text.removeprefix("\n")
        self._after_cr = text.endswith("\r")
        text = text.replace("\r\n", "\n").replace("\r", "\n")
        *whole, rest = text.split("\n")
        if whole:
            whole[0], self._rest = "".join([*self._rest, whole[0]]), []
        self._rest.append(rest)
        first = self._number + 1
        self._number += len(whole)
        return [
            NumberedLine(number, line.removeprefix(_MARK))
            for number, line in enumerate(whole, first)
        ]


def _decoder_for(data: bytes) -> tuple[IncrementalDecoder, bytes]:
    """Return the decoder for a text that begins with `data`, and the data without mark.

    Both decoders turn bytes that are not text into half characters.
    """
    for mark, name in ((BOM_UTF16_LE, "utf-16-le"), (BOM_UTF16_BE, "utf-16-be")):
        if data.startswith(mark):
            return getincrementaldecoder(name)("surrogatepass"), data[len(mark) :]
    return getincrementaldecoder("utf-8")("surrogateescape"), data


def lines_of(data: bytes) -> list[NumberedLine]:
    """Return the lines of a file.

    If all its text is in one line, the separators that word processors, web pages and
    chats put in place of line ends count as such.
    """
    reader = LineReader()
    lines = reader.feed(data) + reader.end()
    written = [line for line in lines if line.text.strip()]
    if len(written) != 1:
        return lines
    number, text = written[0]
    parts = enumerate(_SEPARATORS.split(text), number)
    return [*lines[: number - 1], *(NumberedLine(*part) for part in parts)]


def listed(mistakes: Iterable[str], between: str = "; ") -> str:
    """Return a text that names the first mistakes, and says how many more there are."""
    found: Sequence[str] = list(mistakes)
    more = len(found) - MOST_NAMED
    rest = [f"and {more} more"] if more > 0 else []
    return between.join([*found[:MOST_NAMED], *rest])
