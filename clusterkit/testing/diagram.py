"""Draws a recording as a space-time diagram: an SVG with a lane for each node.

Time runs downwards, with a row for each moment, so distances do not show how long
something took; the times at the left do. The tree is built with `xml.etree`, which
escapes all text. So names and values of the program can never be markup.
"""

from __future__ import annotations

import unicodedata
from itertools import groupby, pairwise
from typing import TYPE_CHECKING, Final
from xml.etree import ElementTree as ET

from clusterkit.testing.network import are_apart
from clusterkit.testing.recording import MomentKind

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.testing.recording import Moment, Recording

_ROW: Final = 24  # pixels, like all lengths here
_PAUSE: Final = 20  # more between two rows if much time has passed
_MUCH: Final = 0.1  # virtual seconds
_MARGIN: Final = 24
_TIMES: Final = 84
_TOP: Final = 100
_CHARACTER: Final = 7.3
_LANES: Final = 560  # width of all lanes together, as far as the limits of one allow
_WIDEST_LANE: Final = 150
_NARROWEST_LANE: Final = 40
_MOST_CHARACTERS: Final = 110
_DOT: Final = 4
_CLEAR: Final = 9  # between an arrow and a dot that it passes
_BENDS: Final = (0, -18, 18, -36, 36)
"""How far the middle of an arrow may be moved, best first."""

_LEGEND: Final = "Time runs down. Blue: messages. Green: answers. Red cross: not arrived, or a crash."

_STYLE: Final = """
text { font: 12px ui-monospace, Menlo, "DejaVu Sans Mono", monospace; fill: #1f2937 }
.title { font-size: 15px; font-weight: bold }
.lane { font-weight: bold }
.quiet, .time { fill: #8491a5 }
.bad { fill: #c81e1e; font-weight: bold }
.note { font-style: italic }
line, path { fill: none; stroke-width: 1.5 }
.life { stroke: #b6c0cf; stroke-width: 2 }
.paused { stroke: #b6c0cf; stroke-width: 2; stroke-dasharray: 2 5 }
.guide { stroke: #e6eaf0; stroke-width: 1 }
.message { stroke: #2563eb }
.answer { stroke: #0d9488; stroke-dasharray: 6 3 }
.lost, .cross { stroke: #c81e1e }
.lost { stroke-dasharray: 2 3 }
.cross { stroke-width: 2.5 }
.wall { stroke: #c81e1e; stroke-width: 2; stroke-dasharray: 8 5 }
.split { fill: #fdecec }
.dot { fill: #1f2937 }
.head-message { fill: #2563eb }
.head-answer { fill: #0d9488 }
"""

_WORDS: Final = {
    MomentKind.ARRIVAL: "gets",
    MomentKind.ANSWER: "answers",
    MomentKind.ANSWER_ARRIVAL: "gets",
}
_CLASSES: Final = {
    MomentKind.ARRIVAL: "quiet",
    MomentKind.ANSWER_ARRIVAL: "quiet",
    MomentKind.NOTE: "note",
    MomentKind.START: "quiet",
    MomentKind.END: "quiet",
    MomentKind.RESUME: "quiet",
    MomentKind.ERROR: "bad",
    MomentKind.CRASH: "bad",
    MomentKind.PAUSE: "bad",
    MomentKind.FAULT: "bad",
}

_CHANGES: Final = {
    MomentKind.START: "life",
    MomentKind.RESUME: "life",
    MomentKind.PAUSE: "paused",
    MomentKind.CRASH: "",
    MomentKind.END: "",
}
"""What the lane of a node looks like from then on; "" for no line."""


def draw(recording: Recording, title: str, ending: str) -> str:
    """Return the SVG of a recording.

    Args:
        recording: The recording.
        title: The heading.
        ending: What happened after the last moment.
    """
    moments = list(recording.moments)
    seen = {name for moment in moments for name in (moment.node, moment.to)}
    names = [name for name in recording.nodes if name in seen]
    if not recording.is_whole:
        title += f": the last {len(moments)} moments"
    return _Diagram(moments, names, title, ending).svg()


class _Diagram:
    """A diagram while it is drawn."""

    def __init__(
        self, moments: Sequence[Moment], names: Sequence[str], title: str, ending: str
    ) -> None:
        self._moments = moments
        self._title, self._ending = title, ending
        lane = max(_NARROWEST_LANE, min(_WIDEST_LANE, _LANES // max(1, len(names))))
        left = _MARGIN + _TIMES + lane // 2
        self._x = {name: left + lane * i for i, name in enumerate(names)}
        self._texts_at = left + lane * len(names) - lane // 2 + _MARGIN // 2
        # Long names stand at an angle, and need room above.
        longest = max(map(_width, names), default=0.0)
        self._tilted = longest > lane - 8
        self._slope = int(0.7 * longest) if self._tilted else 0
        self._top = _TOP + self._slope
        self._y = self._rows()
        self._dots = {
            name: [self._y[m.number] for m in moments if m.node == name]
            for name in names
        }
        self._bottom = max(self._y.values(), default=self._top) + _ROW

    def _rows(self) -> dict[int, int]:
        """Return the height of each moment, by its number."""
        rows, y, before = {}, self._top, None
        for moment in self._moments:
            long_after = before is not None and moment.time - before >= _MUCH
            y += _ROW + (_PAUSE if long_after else 0)
            rows[moment.number] = y
            before = moment.time
        return rows

    def svg(self) -> str:
        texts = [_words(moment) for moment in self._moments] + [self._ending]
        width = self._texts_at + max(map(_width, map(_clean, texts))) + _MARGIN
        width = max(width, 2 * _MARGIN + _width(_LEGEND))
        height = self._bottom + self._slope + 2 * _ROW
        self._root = ET.Element(
            "svg",
            xmlns="http://www.w3.org/2000/svg",
            viewBox=f"0 0 {width:.0f} {height}",
            width=f"{width:.0f}",
            height=f"{height}",
        )
        ET.SubElement(self._root, "style").text = _STYLE
        self._add_heads()
        ET.SubElement(self._root, "rect", width="100%", height="100%", fill="white")
        self._text(_MARGIN, _MARGIN + 8, self._title, "title")
        self._text(_MARGIN, _MARGIN + 28, _LEGEND, "quiet")
        self._draw_partitions()
        for name in self._x:
            self._draw_lane(name)
        self._draw_times()
        for moment in self._moments:
            self._draw_moment(moment)
        self._text(self._texts_at, self._bottom + 4, self._ending, "bad")
        return ET.tostring(self._root, encoding="unicode")

    def _add_heads(self) -> None:
        """Define the heads of the arrows."""
        defs = ET.SubElement(self._root, "defs")
        for kind in ("message", "answer"):
            marker = ET.SubElement(
                defs,
                "marker",
                id=kind,
                viewBox="0 0 10 10",
                refX="9",
                refY="5",
                markerWidth="7",
                markerHeight="7",
                orient="auto",
            )
            shape = {"d": "M0 1 L10 5 L0 9 z", "class": f"head-{kind}"}
            ET.SubElement(marker, "path", shape)

    def _draw_partitions(self) -> None:
        """Mark the time of each partition, and draw a wall between separated lanes."""
        for groups, part in groupby(self._moments, key=lambda moment: moment.groups):
            if not groups:
                continue
            moments = list(part)
            top = self._y[moments[0].number]
            end = self._y.get(moments[-1].number + 1, self._bottom)
            box = {"x": f"{_MARGIN + _TIMES}", "y": f"{top}", "class": "split"}
            width = self._texts_at - _MARGIN - _TIMES - _MARGIN // 2
            ET.SubElement(
                self._root, "rect", box, width=f"{width}", height=f"{end - top}"
            )
            for a, b in pairwise(self._x):
                if are_apart(a, b, groups):
                    x = (self._x[a] + self._x[b]) / 2
                    self._line(x, top, x, end, "wall")

    def _draw_lane(self, name: str) -> None:
        """Draw a node's name, and a line for as long as it runs."""
        x = self._x[name]
        if self._tilted:
            self._tilted_name(x, self._top - 8, name, -45)
            self._tilted_name(x, self._bottom + 16, name, 45)
        else:
            for y in (self._top - 8, self._bottom + 20):
                self._text(x, y, name, "lane", **{"text-anchor": "middle"})
        own = [m for m in self._moments if m.node == name and m.kind in _CHANGES]
        # It ran before the first moment, unless that is its start.
        state = "" if own and own[0].kind is MomentKind.START else "life"
        since = self._top
        for moment in own:
            y = self._y[moment.number]
            if state:
                self._line(x, since, x, y, state)
            state, since = _CHANGES[moment.kind], y
        if state:
            self._line(x, since, x, self._bottom, state)

    def _tilted_name(self, x: float, y: float, name: str, degrees: int) -> None:
        turned = f"rotate({degrees} {x:.0f} {y:.0f})"
        self._text(x, y, name, "lane", transform=turned)

    def _draw_times(self) -> None:
        """Write the time of each moment that is later than the one before."""
        before = None
        for moment in self._moments:
            time = f"{moment.time:.4f} s"
            if time != before:
                y = self._y[moment.number] + 4
                x = _MARGIN + _TIMES - 16
                self._text(x, y, time, "time", **{"text-anchor": "end"})
            before = time

    def _draw_moment(self, moment: Moment) -> None:
        y = self._y[moment.number]
        x = self._x.get(moment.node)
        if x is not None:
            self._line(x + 2 * _DOT, y, self._texts_at - 6, y, "guide")
            if moment.cause is not None:
                self._arrow(moment.cause, moment)
            elif moment.to in self._x and not moment.arrived:  # a client has no lane
                self._lost(x, y, self._x[moment.to])
            if moment.kind is MomentKind.CRASH:
                self._cross(x, y, 6)
            else:
                dot = {"class": "dot", "cx": f"{x}", "cy": f"{y}", "r": f"{_DOT}"}
                ET.SubElement(self._root, "circle", dot)
        # An arrival that is answered at once says both.
        kind = "" if moment.to else _CLASSES.get(moment.kind, "")
        self._text(self._texts_at, y + 4, _words(moment), kind)

    def _arrow(self, cause: Moment, moment: Moment) -> None:
        """Draw a message, from above the picture if its start is not in it."""
        x, y = self._x[moment.node], self._y[moment.number]
        if cause.node not in self._x:
            return
        x0, y0 = self._x[cause.node], self._y.get(cause.number, self._top)
        # End beside the dot, not below it.
        length = ((x - x0) ** 2 + (y - y0) ** 2) ** 0.5 or 1.0
        x1, y1 = x - (x - x0) / length * _DOT, y - (y - y0) / length * _DOT
        kind = "answer" if moment.kind is MomentKind.ANSWER_ARRIVAL else "message"
        bend = max(_BENDS, key=lambda bend: self._clearance((x0, y0), (x1, y1), bend))
        middle = f"{(x0 + x1) / 2:.1f} {(y0 + y1) / 2 + bend:.1f}"
        way = f"M{x0:.1f} {y0:.1f} Q{middle} {x1:.1f} {y1:.1f}"
        shape = {"d": way, "class": kind, "marker-end": f"url(#{kind})"}
        ET.SubElement(self._root, "path", shape)

    def _clearance(
        self, start: tuple[float, float], end: tuple[float, float], bend: float
    ) -> float:
        """Return how far an arrow stays away from the dots of the lanes that it passes.

        More than `_CLEAR` is as good as that.
        """
        (x0, y0), (x1, y1) = start, end
        nearest: float = _CLEAR
        for name, x in self._x.items():
            if min(x0, x1) + _DOT < x < max(x0, x1) - _DOT:
                part = (x - x0) / (x1 - x0)
                y = y0 + part * (y1 - y0) + 2 * part * (1 - part) * bend
                nearest = min([nearest, *(abs(y - dot) for dot in self._dots[name])])
        return nearest

    def _lost(self, x: float, y: float, to: float) -> None:
        """Draw a message that has not arrived: it ends on its way."""
        x1 = x + (to - x) * min(0.6, 60 / (abs(to - x) or 1))
        self._line(x, y, x1, y + _ROW / 2, "lost")
        self._cross(x1, y + _ROW / 2, 4)

    def _cross(self, x: float, y: float, size: float) -> None:
        self._line(x - size, y - size, x + size, y + size, "cross")
        self._line(x - size, y + size, x + size, y - size, "cross")

    def _line(self, x0: float, y0: float, x1: float, y1: float, kind: str) -> None:
        places = {"x1": x0, "y1": y0, "x2": x1, "y2": y1}
        attributes = {name: f"{place:.1f}" for name, place in places.items()}
        ET.SubElement(self._root, "line", attributes | {"class": kind})

    def _text(self, x: float, y: float, text: str, kind: str, **more: str) -> None:
        attributes = {"x": f"{x:.1f}", "y": f"{y:.1f}", "class": kind} | more
        ET.SubElement(self._root, "text", attributes).text = _clean(text)


def _words(moment: Moment) -> str:
    """Return the line that describes a moment."""
    if moment.kind is MomentKind.SEND:
        way = f"{moment.node} → {moment.to}" if moment.to != moment.node else moment.to
        return f"{way}: {moment.text}"
    if moment.kind is MomentKind.ERROR:
        return f"{moment.node}: {moment.text}"
    if moment.kind in _WORDS:
        word = "answers" if moment.to else _WORDS[moment.kind]
        return f"{moment.node} {word} {moment.text}"
    return moment.text


def _clean(text: str) -> str:
    """Return a text on one line, without characters that XML or a reader cannot take."""
    shown = "".join(c if c.isprintable() else "·" for c in text[: _MOST_CHARACTERS + 1])
    return shown if len(text) <= _MOST_CHARACTERS else f"{shown[:-1]}…"


def _width(text: str) -> float:
    """Return about how wide a text is."""
    wide = sum(unicodedata.east_asian_width(c) in "WF" for c in text)
    return _CHARACTER * (len(text) + wide)
