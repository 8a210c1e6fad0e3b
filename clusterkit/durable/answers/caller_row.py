"""`CallerRow`: the low-water mark of one caller, and its answers from that number on.

A caller numbers its calls. Its *low-water mark* is the lowest number that it still awaits.

The row is rewritten by each commit that adds an answer, so it has to stay small. Answers
that would make it large move to a *page*, a row that is written once and read only when a
call is repeated. That bounds the cost of a commit and of a load, and the memory of an
entity. The bound holds however large the answers are, and however long one slow call keeps
the low-water mark from rising.
"""

from __future__ import annotations

from heapq import heappop, heappush
from typing import TYPE_CHECKING, Final, NamedTuple

from clusterkit.store.answer_rows import page_id
from clusterkit.values.packed.headers import pack, unpack

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.store.engine import Row

ROW_BYTES: Final = 1024
"""The most bytes of answers that a caller's row holds. PostgreSQL stores a row inline only
up to about 2 kB."""

EXPIRY_GRAIN: Final = 300_000_000
"""A caller's row rounds its `expires` up to a multiple of this many microseconds, so that
the value seldom changes. That column has an index, and PostgreSQL updates a row in place
only while its indexed columns stay the same."""

_ENTRY_BYTES: Final = 8
"""The approximate overhead of each answer in a row, in bytes."""


class AnswerPage(NamedTuple):
    """A row with answers to one caller. Pages sort by their last call number."""

    last: int
    first: int
    expires: int
    id: str

    @classmethod
    def parse(cls, id: str, expires: int) -> tuple[bytes, AnswerPage]:
        """Return the caller and the page that the id of a stored row names."""
        caller, first, last = id[1:].split(".")
        return bytes.fromhex(caller), cls(int(last), int(first), expires, id)


class AnswerPages:
    """The pages of one caller.

    For a page that this run has written or read, the exact call numbers are known. For any
    other page, only their range is known.
    """

    __slots__ = ("_heap", "_last_unread", "_numbers", "_page_of", "_unread")

    def __init__(self) -> None:
        self._heap: list[AnswerPage] = []
        self._unread: dict[str, AnswerPage] = {}
        self._last_unread = -1
        self._numbers: dict[str, list[int]] = {}
        self._page_of: dict[int, AnswerPage] = {}

    def add(self, page: AnswerPage, numbers: Iterable[int] | None) -> None:
        """Register a page. `numbers` is None if only the page's id was loaded."""
        heappush(self._heap, page)
        if numbers is None:
            self._unread[page.id] = page
            self._last_unread = max(self._last_unread, page.last)
        else:
            self._index(page, numbers)

    def note_read(self, page: AnswerPage, numbers: Iterable[int]) -> None:
        """Record the numbers that a read has found in a page."""
        if self._unread.pop(page.id, None) is not None:
            self._index(page, numbers)

    def _index(self, page: AnswerPage, numbers: Iterable[int]) -> None:
        self._numbers[page.id] = listed = list(numbers)
        self._page_of.update(dict.fromkeys(listed, page))

    def candidates(self, number: int) -> list[AnswerPage]:
        """Return the pages that may have the answer for a number."""
        if number in self._page_of:
            return [self._page_of[number]]
        if number > self._last_unread:
            return []
        return [p for p in self._unread.values() if p.first <= number <= p.last]

    def remove_below(self, low_water_mark: int) -> list[Row]:
        """Forget the pages below the low-water mark; return their ids."""
        obsolete: list[Row] = []
        while self._heap and self._heap[0].last < low_water_mark:
            page = heappop(self._heap)
            self._unread.pop(page.id, None)
            for number in self._numbers.pop(page.id, ()):
                del self._page_of[number]
            obsolete.append((page.id,))
        return obsolete


class CallerRow:
    """What an entity remembers of one caller.

    Attributes:
        low_water_mark: The caller awaits no call with a lower number.
        expires: When all of its recorded calls have ended, in the store's microseconds.
        answers: The answers that are in no page, by number.
        pages: Its pages; None if it has never had any.
    """

    __slots__ = ("answers", "expires", "low_water_mark", "pages")

    def __init__(self) -> None:
        self.low_water_mark = self.expires = 0
        self.answers: dict[int, bytes] = {}
        self.pages: AnswerPages | None = None

    def __repr__(self) -> str:
        return f"<CallerRow low_water_mark={self.low_water_mark} answers={len(self.answers)}>"

    def load(self, expires: int, data: bytes) -> None:
        """Set the fields from the stored row."""
        self.low_water_mark, self.answers, *_ = unpack(data)
        self.expires = expires

    def add_page(self, page: AnswerPage, numbers: Iterable[int] | None = None) -> None:
        """Record a page of this caller; see `AnswerPages.add`."""
        if self.pages is None:
            self.pages = AnswerPages()
        self.pages.add(page, numbers)
        # After an entity is erased, a caller may have pages and no row of its own.
        self.expires = max(self.expires, page.expires)

    def rows(self, caller: bytes) -> tuple[list[Row], list[Row]]:
        """Return the rows to write for this caller, and the ids of the pages to remove.

        Answers below the low-water mark are dropped. If the rest is large, it moves to a
        page.
        """
        written: list[Row] = []
        answers = {
            n: answer for n, answer in self.answers.items() if n >= self.low_water_mark
        }
        if _is_large(answers):
            _, page = AnswerPage.parse(page_id(caller, answers), self.expires)
            written.append((page.id, page.expires, pack(answers)))
            self.add_page(page, answers)
            answers = {}
        self.answers = answers
        data = pack((self.low_water_mark, answers))
        expires = self.expires + -self.expires % EXPIRY_GRAIN
        written.append((f"c{caller.hex()}", expires, data))  # "c" stands for caller
        removed = self.pages.remove_below(self.low_water_mark) if self.pages else []
        return written, removed


def pack_rows(rows: dict[bytes, CallerRow]) -> bytes:
    """Pack rows that have no pages into bytes, which take a sixth of the memory."""
    return pack(
        [(c, row.low_water_mark, row.expires, row.answers) for c, row in rows.items()]
    )


def unpack_rows(data: bytes) -> dict[bytes, CallerRow]:
    """Return the rows that `pack_rows` has packed."""
    rows = {}
    for caller, *fields in unpack(data):
        row = rows[caller] = CallerRow()
        row.low_water_mark, row.expires, row.answers = fields
    return rows


def caller_of(id: str) -> bytes:
    """Return the caller that a stored row is for."""
    return bytes.fromhex(id[1:])


def answers_in(data: bytes) -> dict[int, bytes]:
    """Return the answers of a stored page, by number."""
    return unpack(data)  # type: ignore[no-any-return]


def _is_large(answers: dict[int, bytes]) -> bool:
    return sum(map(len, answers.values())) + _ENTRY_BYTES * len(answers) > ROW_BYTES
