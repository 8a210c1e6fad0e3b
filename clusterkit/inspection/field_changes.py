"""Finds what an edit or an import changes although its data does not say so.

A load gives a missing field its default, and keeps a field that the class does not declare.
That suits a row of another release. In a file that somebody has changed, it may be a mistake.
"""

from __future__ import annotations

import json
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

from clusterkit.errors import DecodeError
from clusterkit.text.escapes import escaped
from clusterkit.text.lines import listed
from clusterkit.values.rows.json_text import plain_of
from clusterkit.values.rows.row import parse_json_row
from clusterkit.values.rows.schema import Mismatch

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.values.rows.row import StateCodec
    from clusterkit.values.rows.schema import ReadContext, Retired


class FieldChanges(NamedTuple):
    """The fields that a new row treats in a way that its author may not expect.

    Attributes:
        unknown: A sentence for each field that neither the class nor the old row has.
        reset: The paths of stored fields that the data lacks, and that get another value.
        removed: The paths of stored members that the data lacks, and that have no default.
    """

    unknown: list[str]
    reset: list[str]
    removed: list[str]

    def notes(self) -> list[str]:
        """Return the sentences for a user whose row has been written."""
        notes = [f"{text}; it is stored, but not used" for text in self.unknown]
        for paths, verb in ((self.reset, "reset"), (self.removed, "removed")):
            if paths:
                notes.append(f"{verb}, as the input lacks it: {listed(paths, ', ')}")
        return notes


def field_changes(
    codec: StateCodec,
    data: bytes,
    row: bytes,
    old: bytes | None,
    *,
    retired: Retired | None = None,
    shows_values: bool = False,
    root: str = "state",
) -> FieldChanges:
    """Compare a row that a user has given with the one that it replaces.

    Args:
        codec: That of the state or the log.
        data: The given row. The codec can load it.
        row: The same as the codec writes it.
        old: The stored row, if there is one; as the codec writes it, if it loads.
        retired: The fields that are known to be removed.
        shows_values: Whether the keys of a stored dict may be named, if it has no secrets.
        root: The beginning of each path.
    """
    if not data.startswith(b'{"version"'):  # nobody edits what `dump` has stored
        return FieldChanges([], [], [])
    given, context = codec.read_row(data, retired)
    unknown, reset, removed = _unknown_fields(context), [], []
    stored = None
    with suppress(DecodeError, Mismatch):  # a row that does not load may be replaced
        if old is not None:
            _, stored = parse_json_row(old, root)
            unknown -= _unknown_fields(codec.read(stored)[1]) if unknown else set()
    new = None if stored is None else plain_of(row)["state"]
    for path, name, has_default in _lacking(stored, given, new, root):
        if not has_default:
            is_shown = shows_values and not codec.has_secrets
            removed.append(escaped(f"{path}.{name if is_shown else '…':.60}"))
        elif context.has_defaults:  # otherwise only a key is spelt in another way
            reset.append(escaped(f"{path}.{name:.60}"))
    return FieldChanges(sorted(unknown), reset, removed)


def _unknown_fields(context: ReadContext) -> set[str]:
    name_in = json.JSONDecoder().raw_decode
    return {
        f"{fields.cls.__name__} has no field {name_in(member)[0]!r:.100}"
        for fields in context.unknown.values()
        for member in fields.members
    }


def _lacking(
    old: Any, given: Any, new: Any, path: str
) -> Iterator[tuple[str, str, bool]]:
    """Yield each lost member that `given` lacks: its path, its name, and whether `new` has it."""
    if old == new:
        return
    if type(old) is type(given) is type(new) is list:
        # An item that is kept as it was has lost nothing, wherever it stands now.
        olds, news = ([*map(json.dumps, items)] for items in (old, new))
        kept = set(olds) & set(news)
        before = (
            item for item, text in zip(old, olds, strict=True) if text not in kept
        )
        places = (n for n, text in enumerate(news[: len(given)]) if text not in kept)
        for item, n in zip(before, places, strict=False):
            yield from _lacking(item, given[n], new[n], f"{path}[{n}]")
    elif type(old) is type(new) is dict and isinstance(given, dict | list | tuple):
        if not isinstance(given, dict):  # a named tuple may be given as a list
            given = dict(zip(new, given, strict=False))
        for name, item in old.items():
            if name in given:
                inner = f"{path}.{name:.60}"
                yield from _lacking(item, given[name], new.get(name), inner)
            elif name not in new or new[name] != item:
                yield path, name, name in new
