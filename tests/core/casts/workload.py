"""Says whether the work of a program fits into a shutdown, without playing it."""

from __future__ import annotations

from collections import Counter
from math import ceil

from tests.core.casts.programs import DESK, ECHO, ECHO_TIME, SPIN

FITS = 7.0
"""Seconds of work that a shutdown must finish. It has "most of `drain_timeout`"."""

TICKING = 15.0
"""Seconds for which the casts of a timer may pile up: as long as a shutdown can last."""


def fits(program):
    """Return whether all its work, one piece after the other, takes less than `FITS`.

    So it does not matter when a shutdown begins. A program that crashes never fits.
    """
    if any(spec.has_faults or spec.outage for spec in program.actors):
        return False
    return sum(seconds_by_worker(program).values()) < FITS


def seconds_by_worker(program):
    messages, seconds = _messages(program), {}
    for spec in program.actors:
        each = spec.seconds + SPIN * bool(spec.loop)
        if spec.calls.startswith(DESK):
            each += ECHO_TIME
        elif spec.calls:
            each += 0.1 * program.actor(spec.calls).later
        closing = spec.closing + 2 * ECHO_TIME * (spec.farewell == ECHO)
        seconds[spec.name] = rounds(spec, messages[spec.name]) * each
        seconds[spec.name] += spec.copies * closing + spec.opening
        waits = (source.waits for source in program.sources if source.to == spec.name)
        seconds[spec.name] += max(waits, default=0.0)
    return seconds


def rounds(spec, messages):
    """Return how many handlers of a worker run one after the other."""
    return ceil(messages / spec.mailbox) if spec.concurrent else messages


def _messages(program):
    """Return how many casts and orders each worker gets."""
    messages = Counter()

    def send(name, count, laps=0):
        messages[name] += count
        spec = program.actor(name)
        if spec.back and laps:
            send(spec.back, count, laps - 1)
        for to in spec.to:
            send(to, count, laps)

    for source in program.sources:
        if source.does in ("cast", "order"):
            send(source.to, source.count, source.laps)
    for spec in program.actors:
        if spec.farewell not in ("", ECHO):
            send(spec.farewell, spec.copies)
        for to in spec.to if spec.timer else ():
            send(to, ceil(TICKING / spec.timer))
    return messages
