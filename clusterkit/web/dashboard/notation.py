"""The filters of the dashboard's templates: numbers, values, colours, trend lines."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final
from urllib.parse import urlencode

from clusterkit.text.passwords import safe_head
from clusterkit.text.tasks import current_step, ending_of, progress_text
from clusterkit.text.units import age, amount, duration, long_age, span

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_LINE: Final = 60
"""Characters up to which a list or a map stays in one line."""

_TONES: Final = {
    "good": "alive done running up member_up member_back link_up service_up master_up",
    "warn": "suspect paused restarting waiting stopping connecting member_suspect link_down "
    "actor_restarted actor_waits dropped refused undelivered busy service_down "
    "queued retrying slow unknown",
    "bad": "dead down given_up member_down actor_gave_up link_given_up entity_lost "
    "service_failed removed post_set_aside set_aside failed damaged stuck held skipped",
}
_TONE_OF: Final = {word: t for t, words in _TONES.items() for word in words.split()}


def tone(word: str) -> str:
    """Return the CSS class of a state or an event."""
    return _TONE_OF.get(word, "quiet")


def percent(share: float) -> str:
    """Return a share from 0 to 1 as a percentage."""
    return f"{share:.1%}"


def trend(values: Sequence[float]) -> str:
    """Return the points of a line through values, in a box of 100 by 20."""
    top, step = max(values, default=0) or 1, 100 / max(len(values) - 1, 1)
    points = (f"{i * step:.1f},{19 - 18 * v / top:.1f}" for i, v in enumerate(values))
    return " ".join(points)


def moment(text: str) -> str:
    """Return a time in ISO 8601 as people read it."""
    return text.replace("T", " ").replace("+00:00", " UTC")


def precise_moment(seconds: float) -> str:
    """Return a Unix time in UTC, to the millisecond."""
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M:%S.%f}"[:-3]


def as_json(value: object, margin: str = "", line: int = _LINE) -> str:
    """Return JSON. A long map, or a long list of containers, has a line for each item."""
    flat = json.dumps(value, ensure_ascii=False)
    if len(flat) <= line or not isinstance(value, list | dict):
        return flat
    inner = f"{margin}  "
    if isinstance(value, dict):
        lines = [f"{as_json(k)}: {as_json(item, inner)}" for k, item in value.items()]
    elif any(isinstance(item, list | dict) for item in value):
        lines = [as_json(item, inner) for item in value]
    else:
        return flat
    body = f",\n{inner}".join(lines)
    return f"{flat[0]}\n{inner}{body}\n{margin}{flat[-1]}"


def query(choices: Mapping[str, str]) -> str:
    """Return the query of a link, without the empty choices."""
    return urlencode({name: value for name, value in choices.items() if value})


FILTERS: Final = (
    *(tone, amount, duration, age, long_age, span, percent, trend),
    *(moment, precise_moment, current_step, ending_of, as_json, query),
    progress_text,
    safe_head,
)
