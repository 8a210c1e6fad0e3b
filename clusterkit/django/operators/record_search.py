"""Finds the records that have the words in the admin's search box.

A record stores its tracebacks with their passwords. If a search matched those, a user could guess a
password letter by letter. So the database only preselects by errors, and Python then matches them
as a record's page shows them.
"""

from __future__ import annotations

import json
import re
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from django.db import connections
from django.db.models import Q
from django.db.models.expressions import RawSQL
from django.utils.text import smart_split, unescape_string_literal

from clusterkit.text.passwords import HIDDEN, without_passwords

if TYPE_CHECKING:
    from clusterkit.django.models import TaskRecordQuerySet

# SQLite limits the length of a pattern, and the depth of a condition.
_MAX_CHARACTERS: Final = 3000
_MAX_WORDS: Final = 300
TOO_LONG: Final = (
    f"A search may have at most {_MAX_CHARACTERS} characters and {_MAX_WORDS} words."
)

_TEXT_COLUMNS: Final = "path", "problem"
_JSON_COLUMNS: Final = "args", "kwargs"
# A shorter beginning, such as `158` or `face`, would match unrelated ids in a large table.
# The commands put the queue's kind before an id, as in `tasks.mail/ID`.
_ID_START: Final = r"(?:[^/.]+\.[^/]+/)?([0-9a-fA-F]{6,32})"
# What may stand around a whole number: no letter, digit or decimal point, except at the end of
# a JSON escape. `", line ` precedes the line numbers of a traceback. These patterns must mean the
# same to PostgreSQL and to Python, which matches them for SQLite.
_BEFORE: Final = r'(^|[^0-9A-Za-z]|\\[nrt]|\\u[0-9a-f]{4})(?<![0-9]\.)(?<!", line )'
_AFTER: Final = r"(?![0-9A-Za-z]|\.[0-9])"
# The ids travel as one JSON list, because a statement takes a limited number of parameters.
_IDS: Final = {
    "postgresql": "select json_array_elements_text(%s::json)::uuid",
    "sqlite": "select value from json_each(%s)",
}


def is_too_long(search: str) -> bool:
    """Return whether a search exceeds the limits that `TOO_LONG` names."""
    return len(search) > _MAX_CHARACTERS or len([*smart_split(search)]) > _MAX_WORDS


def matching(records: TaskRecordQuerySet, search: str) -> TaskRecordQuerySet:
    """Return the records that have each word, and each phrase in quotes."""
    if is_too_long(search):
        return records.none()
    words = [_Word(word) for word in smart_split(search)]
    if not words:
        return records
    possible = records.filter(*(w.in_columns() | w.maybe_in_errors() for w in words))
    ids = _ids_by_errors(possible, words)
    sql = _IDS[connections[records.db].vendor]
    for word in words:
        in_errors = Q(id__in=RawSQL(sql, [json.dumps(ids[word])]))  # noqa: S611
        records = records.filter(in_errors | word.in_columns())
    return records


class _Word:
    """A word or a phrase of a search."""

    def __init__(self, word: str) -> None:
        self._is_number = word.isascii() and word.isdigit()
        is_quoted = re.fullmatch(r"""(["']).+\1""", word)
        self._text = unescape_string_literal(word) if is_quoted else word

    def in_columns(self) -> Q:
        """Return the condition that a record has the word outside of its errors."""
        word = self._text
        # The word may be part of a string, or JSON that was copied from a record's page.
        as_json = "".join(c if c.isascii() else json.dumps(c)[1:-1] for c in word)
        forms = {json.dumps(word)[1:-1], as_json}
        found = Q()
        for column in _TEXT_COLUMNS + _JSON_COLUMNS:
            for form in forms if column in _JSON_COLUMNS else [word]:
                if self._is_number:  # `contains` spares most rows the slower pattern
                    found |= Q(
                        (f"{column}__contains", form),
                        (f"{column}__regex", _BEFORE + form + _AFTER),
                    )
                else:
                    found |= Q((f"{column}__icontains", form))
        if named := re.fullmatch(_ID_START, word.replace("-", "")):
            found |= Q(id__range=(named[1].ljust(32, "0"), named[1].ljust(32, "f")))
        return found

    def maybe_in_errors(self) -> Q:
        """Return a condition that holds at least for the records whose errors show the word."""
        # The word may have a mask, or a part of one, where the stored text has a password.
        longest = max(self._text.split(HIDDEN[0]), key=len)
        return Q(errors__icontains=json.dumps(longest)[1:-1])

    def is_in(self, text: str) -> bool:
        """Return whether a text has the word."""
        if self._text.lower() not in text.lower():
            return False
        return not self._is_number or bool(
            re.search(_BEFORE + self._text + _AFTER, text)
        )


def _ids_by_errors(
    records: TaskRecordQuerySet, words: list[_Word]
) -> dict[_Word, list[str]]:
    """Return for each word the ids of the records whose masked errors have it."""
    # Masking is slow, but most lines recur, and no password spans two lines.
    masked = lru_cache(maxsize=10_000)(without_passwords)
    ids: dict[_Word, list[str]] = {word: [] for word in words}
    rows = records.exclude(errors="[]").order_by().values_list("id", "errors")
    for key, errors in rows.iterator(chunk_size=200):
        stored = "\n".join(text for e in json.loads(errors) for text in e.values())
        shown = "\n".join(map(masked, stored.split("\n")))
        for word in words:
            if word.is_in(shown):
                ids[word].append(key.hex)
    return ids
