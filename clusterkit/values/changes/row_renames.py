"""Detects a renamed field in a value of a `Table` or of a `dump`.

Such a value may be many releases old, so an unknown field beside a missing one need not be a
rename. The store's history of classes decides; see `store/class_history.py`.
"""

from __future__ import annotations

from itertools import dropwhile
from typing import TYPE_CHECKING, Any, NamedTuple

from clusterkit.errors import DecodeError
from clusterkit.values.changes.rename_detector import build_and_compare
from clusterkit.values.classes.class_codecs import StoredContext
from clusterkit.values.classes.registration import names_of
from clusterkit.values.rows.objects import describe_rename

if TYPE_CHECKING:
    from clusterkit.values.classes.class_codecs import Conversion, Declared, Reader


class PossibleRename(NamedTuple):
    """A stored field that a class does not declare, and a declared one that is not stored."""

    cls: type
    unknown: str
    lacking: str

    def is_renamed(self, declared: Declared) -> bool:
        """Return whether a node has declared the unknown field, and none lacked both since."""
        since = [
            each
            for name in names_of(self.cls)
            for each in dropwhile(
                lambda s: self.unknown not in s, declared.get(name, ())
            )
        ]
        return bool(since) and all(
            self.unknown in s or self.lacking in s for s in since
        )


class RowRenames(StoredContext):
    """Collects the `suspects` while one value is decoded."""

    __slots__ = ("_reader", "suspects")

    def __init__(self, reader: Reader) -> None:
        super().__init__()
        self._reader = reader
        self.suspects: set[PossibleRename] = set()

    def build(self, cls: type, how: Conversion, content: Any, reader: Reader) -> Any:
        """Build an instance, and note its suspects."""
        if type(content) is not dict:
            return how.build(content, reader)
        return build_and_compare(cls, how, content, reader, self._note)

    def _note(self, cls: type, unknown: list[str], lacking: list[str]) -> None:
        self.suspects.update(
            PossibleRename(cls, u, n) for u in unknown for n in lacking
        )

    def refuse(self, what: str = "a stored value") -> None:
        """Raise `DecodeError` if a suspect is a renamed field."""
        if not self.suspects:
            return
        renamed = [s for s in self.suspects if s.is_renamed(self._reader.declared)]
        if renamed:
            cls, unknown, lacking = min(renamed, key=str)
            raise DecodeError(
                f"{what} cannot be decoded: "
                f"{describe_rename(cls, [unknown], [lacking], {})}; roll back, or declare "
                f"both fields. If {unknown!r} was removed and not renamed, start one node "
                f"whose {cls.__name__} has neither field"
            )
