"""Writes a value as an operator types it, and judges what the handler gets for that."""

import json
from base64 import b64encode
from collections import defaultdict, deque
from datetime import UTC, date, datetime, time, timedelta, timezone
from enum import Enum
from math import isfinite
from zoneinfo import ZoneInfo

import attrs
from pydantic import BaseModel

from tests.fronts.alike.judge import (
    Comparison,
    Unlisted,
    everything_in,
    fields_of,
    refusals,
)
from tests.fronts.alike.kinds import EITHER, OWN, WHOLE, Signed, Unnamed


class Typed(Enum):
    """What differs if a value is typed, beyond the rows for a copy."""

    FLOAT = "an integer for a float becomes a float"
    ANY = "under Any, a value stays JSON"
    UNION = "in a union, the type that JSON has goes first"
    CONTAINER = (
        "a defaultdict or an own subclass of a container becomes a list, dict or set"
    )
    SKIPPED_TIME = (
        "a time that the clocks skip becomes the same moment after the change"
    )
    ZONE_IN_MODEL = "in a model, an offset has a class of pydantic"
    UNSENDABLE = "what cannot be sent is refused"
    SUBCLASS = "a subclass of a built-in type may be refused"
    FORM_IN_MODEL = "a model takes only pydantic's JSON, and refuses some other forms"


PLAIN = {
    **dict.fromkeys([OWN[list], OWN[tuple]], list),
    **dict.fromkeys([defaultdict, OWN[dict]], dict),
    OWN[set]: set,
}


def typed(value):
    """Return the JSON for a value."""
    if isinstance(value, Enum):
        return typed(value.value)
    if isinstance(value, float) and not isfinite(value):
        return str(value)
    if value is None or isinstance(value, bool | int | float | str):
        return value
    if isinstance(value, bytes | bytearray):
        return {"base64": b64encode(value).decode()}
    if isinstance(value, date | time | timedelta):
        return _typed_time(value)
    if type(value) is Signed:  # what its validator was given
        return {"tier": value.tier.value, "text": value.text.removesuffix("!")}
    if (named := fields_of(value)) is not None:
        return typed(named)
    if isinstance(value, dict):
        return {_key(typed(key)): typed(item) for key, item in value.items()}
    if isinstance(value, list | tuple | set | frozenset | deque):
        return [*map(typed, value)]
    return str(value)


def _key(key):
    return key if isinstance(key, str) else json.dumps(key)


def _typed_time(value):
    if isinstance(value, timedelta):
        seconds, rest = divmod(abs(value) // timedelta(microseconds=1), 10**6)
        return f"{'-' * (value.days < 0)}PT{seconds}.{rest:06}S"
    zone = getattr(value, "tzinfo", None)
    return value.isoformat() + (f"[{zone}]" if isinstance(zone, ZoneInfo) else "")


def excuses_for_error(value):
    """Return the reasons for which a command with this value may fail."""
    found = set()
    if any(refusals(value)):
        found.add(Typed.UNSENDABLE)
    if {*map(type, everything_in(value))} & {*OWN.values()}:
        found.add(Typed.SUBCLASS)
    models = [part for part in everything_in(value) if isinstance(part, BaseModel)]
    if any(_has_other_form(part) for one in models for part in everything_in(one)):
        found.add(Typed.FORM_IN_MODEL)
    return found


def _has_other_form(part):
    if isinstance(part, datetime | time):
        offset = part.utcoffset() or timedelta()
        return isinstance(part.tzinfo, ZoneInfo) or offset.seconds % 60 != 0
    if isinstance(part, timedelta):
        return abs(part.total_seconds()) >= 2**32
    return isinstance(part, bytes | bytearray) or attrs.has(type(part))


class TypedComparison(Comparison):
    """Compares what a handler gets from Python with what it gets from the prompt."""

    def of_member(self, sent, seen):
        if seen is not sent:
            raise Unlisted(sent, seen)
        return set()

    def of_other_type(self, sent, seen):
        if PLAIN.get(type(sent)) is type(seen):
            return {Typed.CONTAINER} | self.of(type(seen)(sent), seen)
        for excuse, value, due in [
            (Typed.FLOAT, WHOLE, float(WHOLE)),
            (Typed.UNION, EITHER, str(EITHER)),
            (Typed.ANY, Unnamed(), {"number": 0}),
        ]:
            if (repr(sent), repr(seen)) == (repr(value), repr(due)):
                return {excuse}
        raise Unlisted(sent, seen)

    def of_times(self, sent, seen):
        if type(seen.tzinfo).__module__.startswith("pydantic"):
            plain = seen.replace(tzinfo=timezone(seen.utcoffset()))
            return {Typed.ZONE_IN_MODEL} | self.of(sent, plain)
        if isinstance(sent, datetime) and isinstance(sent.tzinfo, ZoneInfo):
            real = sent.astimezone(UTC).astimezone(sent.tzinfo)
            if real != sent and repr(real) == repr(seen):
                return {Typed.SKIPPED_TIME}
        return super().of_times(sent, seen)
