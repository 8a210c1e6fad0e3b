"""`CallerRow`: the floor of one caller, and its answers from there on.

The row is written anew by each commit that adds an answer. So it stays small: answers that
would make it large move to a *page*, a row that is written once and read only for a
duplicate. That bounds the cost of a commit and of a load, and the memory of an entity,
however large the answers are and however long one slow call holds the floor.
"""

from __future__ import annotations

from heapq import heappop, heappush
from typing import TYPE_CHECKING, Final, NamedTuple

import msgpack

if TYPE_CHECKING:
    from clusterkit.store.engine import Row

ROW_BYTES: Final = 1024
"""Bytes of answers that a caller's row holds. PostgreSQL keeps 2 kB of a row in place."""

_ENTRY_BYTES: Final = 8
"""About what an answer takes beside its own bytes."""


class Page(NamedTuple):
    """A row with answers of one caller. Pages sort by the number at which they end."""

    last: int
    first: int
    expires: int
    id: str

    @classmethod
    def parse(cls, id: str, expires: int) -> tuple[bytes, Page]:
        """Return the caller and the page that a stored row is."""
        caller, first, last = id[1:].split(".")
        return bytes.fromhex(caller), cls(int(last), int(first), expires, id)


class CallerRow:
    """What an entity remembers of one caller.

    Attributes:
        floor: The caller awaits no call with a lower number.
        expires: When all of its recorded calls have ended, in the store's microseconds.
        answers: The answers that are in no page, by number.
    """

    __slots__ = ("_highest", "_pages", "answers", "expires", "floor")

    def __init__(self) -> None:
        self.floor = self.expires = 0
        self.answers: dict[int, bytes] = {}
        self._pages: list[Page] | None = None  # a heap
        self._highest = -1  # of the numbers in pages

    def __repr__(self) -> str:
        return f"<CallerRow floor={self.floor} answers={len(self.answers)}>"

    def load(self, expires: int, data: bytes) -> None:
        """Take in its stored row."""
        self.floor, self.answers, *_ = msgpack.unpackb(data, strict_map_key=False)
        self.expires = expires

    def add_page(self, page: Page) -> None:
        """Note a page of this caller."""
        if self._pages is None:
            self._pages = []
        heappush(self._pages, page)
        self._highest = max(self._highest, page.last)

    def pages_with(self, number: int) -> list[Page]:
        """Return the pages that may have an answer. A new call has a higher number."""
        if number > self._highest:
            return []
        return [page for page in self._pages or () if page.first <= number <= page.last]

    def rows(self, caller: bytes) -> tuple[list[Row], list[Row]]:
        """Return what a commit writes for it, and the ids of the pages that it removes."""
        written: list[Row] = []
        answers = {n: answer for n, answer in self.answers.items() if n >= self.floor}
        if _is_large(answers):
            first, last = min(answers), max(answers)
            page = Page(last, first, self.expires, f"p{caller.hex()}.{first}.{last}")
            written.append((page.id, page.expires, msgpack.packb(answers)))
            self.add_page(page)
            answers = {}
        self.answers = answers
        data = msgpack.packb((self.floor, answers))
        written.append((f"c{caller.hex()}", self.expires, data))
        return written, self._passed_pages()

    def _passed_pages(self) -> list[Row]:
        passed: list[Row] = []
        while self._pages and self._pages[0].last < self.floor:
            passed.append((heappop(self._pages).id,))
        return passed


def caller_of(id: str) -> bytes:
    """Return the caller that a stored row is for."""
    return bytes.fromhex(id[1:])


def answers_in(data: bytes) -> dict[int, bytes]:
    """Return the answers of a stored page, by number."""
    return msgpack.unpackb(data, strict_map_key=False)  # type: ignore[no-any-return]


def _is_large(answers: dict[int, bytes]) -> bool:
    return sum(map(len, answers.values())) + _ENTRY_BYTES * len(answers) > ROW_BYTES
