"""Judges a copy of a value by the table "What differs between a local and a remote call".

It looks only at the two values, and imports nothing of the codec.
"""

from collections import deque
from dataclasses import fields, is_dataclass
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import numpy as np
from pydantic import BaseModel

from clusterkit.errors import (
    BadArguments,
    DecodeError,
    EncodeError,
    MessageTooLarge,
    RemoteFault,
)
from tests.fronts.alike.kinds import BASES, LARGE, OWN, REGISTERED, Unnamed
from tests.fronts.alike.pairs import DROPPED, Failed


class Row(Enum):
    """The rows of the table."""

    UNSENDABLE = "a defaultdict, an unnamed class or an object as a key is refused"
    TOO_LARGE = "a value over max_message is refused"
    BASE_CLASS = "a subclass of str, int, UUID, Decimal or a date arrives as its base"
    BYTEARRAY = "a bytearray arrives as bytes"
    PLAIN_ENUM = (
        "without an annotation, an enum of texts or numbers arrives as its value"
    )
    OUT_OF_RANGE = "an integer over 64 bits, or text with a surrogate, is refused"
    OTHER_SUBCLASS = "a subclass of another built-in type is refused"
    SUBCLASS_IN_MODEL = "a model that declares a subclass refuses the base class"
    FIXED_OFFSET = "a zone that is no ZoneInfo arrives as an offset without a name"
    FOLD = "a time loses a fold that does not change its offset"
    TEXT_IN_REJECTION = (
        "an attribute of a rejection that cannot be sent arrives as text"
    )


WITH_BASE = {OWN[base]: base for base in BASES}
WITHOUT_BASE = set(OWN.values()) - set(WITH_BASE)
KEPT_IN_REJECTIONS = {
    *(type(None), bool, int, float, str, bytes, bytearray),
    *(list, dict, tuple, set, frozenset),
    *(datetime, date, timedelta, UUID, Decimal),
}
SETS = set, frozenset


class Unlisted(AssertionError):
    """A difference that the manual does not list."""

    def __init__(self, sent, seen):
        shown = (f"{value!r:.300} ({type(value).__name__})" for value in (sent, seen))
        super().__init__(" has arrived as ".join(shown))


def fields_of(value):
    """Return the fields of an instance by their names; None if it has none."""
    cls = type(value)
    if isinstance(value, BaseModel):
        names = cls.model_fields
    elif is_dataclass(cls):
        names = [field.name for field in fields(cls)]
    elif attrs.has(cls):
        names = attrs.fields_dict(cls)
    elif (names := getattr(cls, "_fields", None)) is None:
        return None
    return {name: getattr(value, name) for name in names}


def parts_of(value):
    """Return what a container or an instance holds; None for any other value."""
    if (named := fields_of(value)) is not None:
        return [*named.values()]
    if isinstance(value, dict):
        return [part for pair in value.items() for part in pair]
    return [*value] if isinstance(value, (list, tuple, deque, *SETS)) else None


def everything_in(value):
    yield value
    for part in parts_of(value) or ():
        yield from everything_in(part)


def is_plain_enum(value):
    is_mixed = isinstance(value, Enum) and isinstance(value, str | int | float)
    return is_mixed and type(value) not in REGISTERED


def refusals(value):
    """Yield each row that lets the sending of a value fail, with the error's class."""
    for part in everything_in(value):
        cls = type(part)
        has_own_keys = isinstance(part, dict) and any(map(fields_of, part))
        if cls is Unnamed or hasattr(cls, "default_factory") or has_own_keys:
            yield Row.UNSENDABLE, EncodeError
        if isinstance(part, np.ndarray) and (
            cls is not np.ndarray or part.dtype == "O"
        ):
            yield Row.UNSENDABLE, EncodeError
        if cls in WITHOUT_BASE:
            yield Row.OTHER_SUBCLASS, EncodeError
        if cls is int and not -(2**63) <= part < 2**64:
            yield Row.OUT_OF_RANGE, EncodeError
        if cls is str and any("\ud800" <= each <= "\udfff" for each in part[:99]):
            yield Row.OUT_OF_RANGE, EncodeError
        if cls is str and part == LARGE:
            yield Row.TOO_LARGE, MessageTooLarge
        if isinstance(part, BaseModel) and WITH_BASE.keys() & {
            *map(type, everything_in(part))
        }:
            yield Row.SUBCLASS_IN_MODEL, BadArguments


def is_exact(api, caller, place, role):
    """Return whether a value gets the table's local copy, and so passes no codec."""
    return place == "near" and (
        caller == "actor" or api == "trio" or role == "rejection"
    )


def check_exact(sent, seen):
    """Raise `Unlisted` unless a copy has the same types and values, and nothing in common."""
    if type(sent) is not type(seen) or _is_shared(sent, seen):
        raise Unlisted(sent, seen)
    ours, theirs = parts_of(sent), parts_of(seen)
    if isinstance(sent, SETS):
        ours, theirs = sorted(ours, key=repr), sorted(theirs, key=repr)
    if ours is None and repr(sent) != repr(seen):
        raise Unlisted(sent, seen)
    for pair in zip(ours or (), theirs or (), strict=True):
        check_exact(*pair)


def _is_shared(sent, seen):
    """Return whether a later change of a value would show in its copy."""
    if isinstance(sent, np.ndarray):
        return sent.flags.writeable and np.shares_memory(sent, seen)
    return sent is seen and type(sent).__hash__ is None


def rows_for(sent, seen, role, *, is_annotated=True):
    """Return the rows that explain how a copy has arrived, or raise `Unlisted`."""
    if isinstance(seen, Failed):
        rows = {row for row, cls in refusals(sent) if _is(seen.error, cls, role)}
        if not rows or role == "rejection":
            raise Unlisted(sent, seen)
        return rows
    if role == "rejection" and _has_become_text(sent, seen):
        return {Row.TEXT_IN_REJECTION}
    return Comparison(keeps_members=is_annotated or role == "rejection").of(sent, seen)


def _is(error, cls, role):
    """Whether an error is the one that a sender in this role gets for a refusal."""
    if cls is BadArguments and type(error) is DecodeError:  # the caller makes the copy
        return True
    if role == "result" and type(error) is RemoteFault:
        return error.type == ("Undecodable" if cls is BadArguments else cls.__name__)
    if role == "cast" and cls is BadArguments:
        return error == DROPPED
    return type(error) is cls


def _has_become_text(sent, seen):
    is_kept = not any(refusals(sent)) and all(
        type(part) in {*KEPT_IN_REJECTIONS, *REGISTERED} or isinstance(part, Enum)
        for part in everything_in(sent)
    )
    if is_kept or type(seen) is not str:
        return False
    return seen[:100] == str(sent).encode(errors="backslashreplace").decode()[:100]


class Comparison:
    """Compares the values and the types of two objects at each depth."""

    def __init__(self, *, keeps_members):
        self.keeps_members = keeps_members

    def of(self, sent, seen):
        """Return the rows that apply."""
        if isinstance(sent, Enum):
            return self.of_member(sent, seen)
        if type(sent) is not type(seen):
            return self.of_other_type(sent, seen)
        if parts_of(sent) is not None:
            return self.of_parts(sent, seen)
        if isinstance(sent, np.ndarray) and _is_shared(sent, seen):
            raise Unlisted(sent, seen)
        # Unlike `==`, this tells 1.0 from 1.00, and takes NaN.
        if repr(sent) == repr(seen):
            return set()
        if isinstance(sent, datetime | time):
            return self.of_times(sent, seen)
        raise Unlisted(sent, seen)

    def of_member(self, sent, seen):
        is_plain = is_plain_enum(sent) and not self.keeps_members
        due = sent.value if is_plain else sent
        if type(seen) is not type(due) or seen != due:
            raise Unlisted(sent, seen)
        return {Row.PLAIN_ENUM} if is_plain else set()

    def of_other_type(self, sent, seen):
        if type(sent) is bytearray:
            return {Row.BYTEARRAY} | self.of(bytes(sent), seen)
        is_base = WITH_BASE.get(type(sent)) is type(seen)
        if is_base and sent == seen and str(sent) == str(seen):
            return {Row.BASE_CLASS}
        raise Unlisted(sent, seen)

    def of_parts(self, sent, seen):
        ours, theirs = parts_of(sent), parts_of(seen)
        if len(ours) != len(theirs):
            raise Unlisted(sent, seen)
        if isinstance(sent, SETS):
            rows = [self._of_item(item, seen) for item in ours]
        else:
            rows = [self.of(*pair) for pair in zip(ours, theirs, strict=True)]
        return set().union(*rows)

    def _of_item(self, sent, candidates):
        for seen in candidates:
            try:
                return self.of(sent, seen)
            except Unlisted:
                continue
        raise Unlisted(sent, candidates)

    def of_times(self, sent, seen):
        rows, due = set(), sent
        if sent.tzinfo is not None and type(sent.tzinfo) is not ZoneInfo:
            key = getattr(
                sent.tzinfo, "key", None
            )  # newer releases of dateutil have one
            due = due.replace(
                tzinfo=ZoneInfo(key) if key else timezone(sent.utcoffset())
            )
            if repr(due) != repr(sent):
                rows.add(Row.FIXED_OFFSET)
        if due.fold and due.replace(fold=0).utcoffset() == due.utcoffset():
            due = due.replace(fold=0)
            rows.add(Row.FOLD)
        if repr(due) != repr(seen):
            raise Unlisted(sent, seen)
        return rows
