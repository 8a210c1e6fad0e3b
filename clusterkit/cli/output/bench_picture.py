"""The result of a bench for people: a table, and a histogram of the round trips."""

from __future__ import annotations

from math import ceil, log2
from typing import TYPE_CHECKING, Any, Final

from clusterkit.cli.output.ring_picture import BAR, MIN_BAR, bar
from clusterkit.cli.output.tables import NOTHING, table
from clusterkit.text.units import precise_duration

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from clusterkit.cli.output.tables import Style

TITLES: Final = {
    "round_trip": "round trip",
    "calls": "calls",
    "casts": "casts",
    "bytes": "large calls",
}
"""The name of each part for people."""

MAX_BARS: Final = 16
"""Maximum number of lines of the histogram."""


def bench_picture(data: Mapping[str, Any], style: Style) -> str:
    """Return the result of a bench as text.

    Args:
        data: The result of `bench`.
        style: What the terminal can show.
    """
    rows = [_row(title, part, data[part]) for part, title in TITLES.items()]
    headers = ["WHAT", "MEASURED", "HALF WITHIN", "99 % WITHIN", "PAYLOAD", "AT ONCE"]
    parts = [
        style.bold(f"{data['from']} → {data['to']}"),
        table(headers, rows, style, numbers=headers[1:]),
    ]
    lost = data["casts"]["lost"]
    if lost:
        parts.append(f"{lost:,} casts were not handled: see `dropped` at {data['to']}")
    histogram = data["round_trip"]["histogram"]
    if histogram:
        parts += ["", "round trips, up to", *bars(histogram, style)]
    return "\n".join(parts)


def bars(histogram: Sequence[Sequence[Any]], style: Style) -> list[str]:
    """Return the histogram as at most `MAX_BARS` lines.

    Args:
        histogram: For each bucket its upper bound in seconds, and its count.
        style: What the terminal can show.
    """
    buckets, per_doubling = [(upper, n) for upper, n in histogram], 8.0
    while len(buckets) > MAX_BARS:
        per_doubling /= 2
        buckets = _coarser(buckets, per_doubling)
    most = max(count for _, count in buckets)
    labels = [f"{precise_duration(upper):>9}  {count:>9,}" for upper, count in buckets]
    room = style.room(max(map(len, labels)) + 2)
    if room < MIN_BAR:
        return labels
    whole = int(min(room, BAR))
    return [
        f"{label}  {bar(count / most, whole)}"
        for label, (_, count) in zip(labels, buckets, strict=True)
    ]


def _coarser(
    buckets: Sequence[tuple[float, int]], per_doubling: float
) -> list[tuple[float, int]]:
    """Merge the buckets into wider ones, `per_doubling` for each doubling of time."""
    wider: dict[int, int] = {}
    for upper, count in buckets:
        place = ceil(round(log2(upper) * per_doubling, 2))
        wider[place] = wider.get(place, 0) + count
    return [(2 ** (place / per_doubling), count) for place, count in wider.items()]


def _row(title: str, part: str, result: Mapping[str, Any]) -> list[str]:
    measured = {
        "round_trip": lambda: precise_duration(result["latency"]["mean"]),
        "bytes": lambda: f"{result['bytes_per_second'] / 1e6:,.1f} MB/s",
    }.get(part, lambda: f"{result['per_second']:,.0f} /s")()
    latency = result.get("latency")
    within = [
        precise_duration(latency[q]) if latency else NOTHING for q in ("p50", "p99")
    ]
    size, at_once = result["payload_bytes"], str(result.get("in_flight", NOTHING))
    shown = f"{size // 1024} KiB" if size >= 1024 else f"{size} bytes"
    return [title, measured, *within, shown, at_once]
