"""Turns the words in the admin's search box into a condition on the records."""

from __future__ import annotations

import json
import re
from typing import Final

from django.db.models import Q
from django.utils.text import smart_split, unescape_string_literal

_TEXT_COLUMNS: Final = "path", "problem"
_JSON_COLUMNS: Final = "args", "kwargs", "errors"
# A shorter beginning, such as `158` or `face`, would match unrelated ids in a large table.
_ID_START: Final = r"[0-9a-fA-F]{6,32}"
# What may stand around a whole number: no letter, digit or decimal point, except at the end of
# a JSON escape. `", line ` precedes the line numbers of a traceback. These patterns must mean the
# same to PostgreSQL and to Python, which matches them for SQLite.
_BEFORE: Final = r'(^|[^0-9A-Za-z]|\\[nrt]|\\u[0-9a-f]{4})(?<![0-9]\.)(?<!", line )'
_AFTER: Final = r"(?![0-9A-Za-z]|\.[0-9])"


def matching(search: str) -> Q:
    """Return the condition that a record has each word, and each phrase in quotes."""
    return Q(*map(_having, smart_split(search)))


def _having(word: str) -> Q:
    is_number = word.isascii() and word.isdigit()
    if re.fullmatch(r"""(["']).+\1""", word):
        word = unescape_string_literal(word)
    # The word may be part of a string, or JSON that was copied from a record's page.
    as_json = "".join(c if c.isascii() else json.dumps(c)[1:-1] for c in word)
    forms = {json.dumps(word)[1:-1], as_json}
    found = Q()
    for column in _TEXT_COLUMNS + _JSON_COLUMNS:
        for form in forms if column in _JSON_COLUMNS else [word]:
            if is_number:  # `contains` spares most rows the slower pattern
                found |= Q(
                    (f"{column}__contains", form),
                    (f"{column}__regex", _BEFORE + form + _AFTER),
                )
            else:
                found |= Q((f"{column}__icontains", form))
    if re.fullmatch(_ID_START, start := word.replace("-", "")):
        found |= Q(id__range=(start.ljust(32, "0"), start.ljust(32, "f")))
    return found
