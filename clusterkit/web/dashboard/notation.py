"""The filters of the dashboard's templates: numbers, colours of states, trend lines."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from clusterkit.text.units import age, amount, duration

if TYPE_CHECKING:
    from collections.abc import Sequence

_TONES: Final = {
    "good": "alive running up member_up member_back link_up service_up master_up",
    "warn": "suspect paused restarting waiting connecting member_suspect link_down "
    "actor_restarted actor_waits dropped refused undelivered busy service_down",
    "bad": "dead down given_up member_down actor_gave_up link_given_up entity_lost "
    "service_failed removed post_set_aside",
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


FILTERS: Final = (tone, amount, duration, age, percent, trend)
