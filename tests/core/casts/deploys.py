"""Draws programs in which clients, slow services and operators meet a node's end.

A program has one theme, with the stories that suit it, and perhaps a part of `endings.py`.
Only b and a have named actors, so that an operator can remove c.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random

from tests.core.casts import endings
from tests.core.casts.endings import HANGS
from tests.core.casts.programs import CLIENT, SCRIPT, Event, Source


def draw_deploy(seed):
    sketch = Sketch(Random(f"deploys/{seed}"))
    sketch.pick(*THEMES)(sketch)
    if sketch.chance(0.3):
        sketch.pick(Sketch.add_shop, Sketch.add_devices, Sketch.add_carts)(sketch, 0.5)
    return replace(sketch.program(seed), nodes=sketch.nodes)


class Sketch(endings.Sketch):
    nodes = ("a", "b", "c")

    def amend(self, **changes):
        self.events[-1] = replace(self.events[-1], **changes)

    # Stories

    def empty_and_restart(self):
        """A host goes offline, and then it restarts, or the other one does."""
        first, second = self.pick("bb", "cb", "cb", "bc")
        self.happen("offline", first)
        self.happen("restart", second)
        if first != second and self.chance(0.4):
            self.happen("restart", first)

    def remove_a_host(self):
        """An operator removes c while it runs, is offline or ends, or while b restarts."""
        state, lag = self.pick("runs", "offline", "ends", "b"), self.pick(0.05, 0.5)
        if state == "ends":
            self.happen("leave", "c")
            self.amend(removed="c", lag=lag)
        elif state == "b":
            self.hosts = self.nodes
            self.happen("restart", "b")
            self.amend(removed="c", lag=lag)
        else:
            if state == "offline":
                self.happen("offline", "c")
            self.events.append(Event("remove", "c", lag, removed="c"))
        if self.chance(0.3):
            self.happen("restart", "b")

    def return_with_fewer(self):
        order = self.pick("bc", "cb")
        self.happen("restart", *order)
        self.amend(gone=("c",))

    def replace_the_hosts(self):
        self.nodes, self.hosts = ("a", "b", "c", "d"), ("b", "c", "d")
        self.happen("leave", *self.pick("bc", "cb"))
        self.happen("join", "d")

    # Themes

    def close_clients(self):
        """Clients cast while their receiver works off a backlog, and then close."""
        self.pick(self.restart_one, self.restart_one, self.restart_in_turn)()
        work, count = self.pick(2, 3, 4, 4, 12), self.pick(4, 20)
        to = (self.add_sink("archive"),) if self.chance(0.3) else ()
        node, copies = self.pick(("b", 1), ("b", 1), ("b", 3), ("", 3))
        seconds = round(work / count / 1.5, 3)
        self.add("mailer", node, seconds=seconds, to=to, copies=copies)
        signal = self.pick(0.05, 0.3)
        self.events[0] = replace(self.events[0], after=signal)
        if self.chance(0.5):  # one client has made the backlog, too
            gap = round((signal + self.pick(0.1, 0.4)) / count, 3)
            self.sources.append(Source(SCRIPT, "mailer", count + count // 2, gap))
            return
        self.sources.append(Source(self.pick("a", "b", CLIENT), "mailer", count))
        for _ in range(self.pick(1, 2)):
            gap = round((signal + self.pick(0.1, 0.4)) / (count // 4), 3)
            self.sources.append(Source(SCRIPT, "mailer", count // 4 + 1, gap))

    def await_services(self):
        """Concurrent calls to entities wait for seconds; some are long polls."""
        self.hosts = self.pick(("b", "c"), ("b", "c"), self.nodes)
        stories = self.restart_in_turn, self.scale_out, self.empty_and_restart
        self.pick(self.restart_one, self.remove_a_host, *stories)()
        copies, has_value = self.pick(1, 4, 8), self.chance(0.7)
        to = (self.add("receipts", "a"),) if self.chance(0.3) else ()
        self.add("till", "", copies=copies, has_value=has_value, to=to)
        kinds = [self.pick((1, 5), (3, 5), (3, 5), (4.5, 5), (6, 7))]
        kinds += [self.pick((4, 30), (20, 30))] * self.chance(0.4)
        for waits, timeout in kinds:
            gap = self.pick(0.0, 0.0, 0.4)
            source = Source("a", "till", copies * self.pick(1, 2), gap, does="order")
            self.sources.append(replace(source, timeout=timeout, waits=waits))
        if self.chance(0.3):
            self.sources.append(Source(self.pick("a", CLIENT), "till", 12, gap=0.3))

    def hang_in_init(self):
        """An `init` hangs or is slow, between actors with a quick `terminate`."""
        self.pick(self.restart_one, self.restart_one, self.scale_in)()
        log, opening = self.add("log"), self.pick(HANGS, HANGS, HANGS, 4.0)
        buffer = {"closing": 0.05, "farewell": log}
        self.add("first_buffer", supervised=self.chance(0.3), **buffer)
        via, form = self.pick("a", "b"), self.pick("start", "restart", "entity")
        if form == "start":
            self.add("hung", opening=opening, is_late=True)
            self.sources.append(Source("b", "hung", 1, does="start"))
        elif form == "restart":
            given = {"supervised": self.chance(0.7), "keep": self.chance(0.5)}
            self.add("hung", opening=opening, poison=(0,), **given)
            self.sources.append(Source(via, "hung", self.pick(1, 3), gap=0.01))
        else:
            copies = self.pick(1, 4)
            self.add("hung", "", opening=opening, copies=copies)
            self.sources.append(Source(via, "hung", copies * self.pick(1, 2)))
        self.add("last_buffer", supervised=self.chance(0.3), **buffer)
        if self.chance(0.3):
            self.add_mailer(self.pick(3, 6.5, 8.5))

    def maintain_hosts(self):
        """Entities with values are at work while an operator empties or removes a host."""
        self.hosts = self.pick(("b", "c"), ("b", "c"), self.nodes)
        self.pick(self.empty_and_restart, self.remove_a_host)()
        copies, to = self.pick(3, 8), ()
        if self.chance(0.5):
            to = (self.add("totals", "", copies=self.pick(1, 3), has_value=True),)
        seconds, beats = self.pick(0.05, 0.25, 2.0), self.chance(0.3)
        given = {"seconds": seconds, "to": to, "has_value": True, "beats": beats}
        self.add("meter", "", copies=copies, **given)
        via, at = self.pick("a", "a", CLIENT), 0.0
        for event in self.events[:2]:  # a wave just before it, and one after the last
            at += event.after
            self.sources.append(Source(via, "meter", copies, at=round(at - 0.04, 2)))
        self.sources.append(Source(via, "meter", copies, at=round(at + 0.6, 2)))

    def return_backlogs(self):
        """Hosts end together with more casts for entities than fit; not all come back."""
        self.hosts = "b", "c"
        self.pick(*[self.return_with_fewer] * 2, self.replace_the_hosts)()
        copies, seconds = self.pick(2, 5), self.pick(0.5, 1.0)
        self.add("sensor", "", copies=copies, seconds=seconds, has_value=True)
        via, each = self.pick("a", "a", CLIENT), int(self.pick(4, 12, 12) / seconds)
        self.sources.append(Source(via, "sensor", copies * each))
        if self.chance(0.4):
            self.sources.append(Source(via, "sensor", 12, gap=1.0))


THEMES = (
    Sketch.close_clients,
    Sketch.await_services,
    Sketch.hang_in_init,
    Sketch.maintain_hosts,
    Sketch.return_backlogs,
)
