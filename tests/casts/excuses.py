"""The exceptions of the law of casts, each as narrow as the ledger can tell."""

from __future__ import annotations

from collections import defaultdict
from functools import cache
from math import ceil, inf

from clusterkit import Config
from clusterkit.errors import (
    MailboxFull,
    NodeDown,
    NodeUnknown,
    NoSuchActor,
    OutboxFull,
)
from tests.casts.actors import SPIN

DRAIN, BUSY_WAIT = Config().drain_timeout, Config().busy_wait

FITS = 0.35 * DRAIN
"""Seconds of work that a shutdown must finish. It waits for casts for half of
`drain_timeout`, and may spend a tenth before it returns a backlog."""

MAX_POISON = 20
"""Crashes in a row after which an actor's other kept casts are dropped."""

OUTAGE_PAUSE = 2.0
"""The longest pause of an actor after a crash by another's outage."""

ENDED = (NodeDown, NodeUnknown, NoSuchActor)
"""What a node raises once it, or one of its actors, has ended."""

CRASH = "its handler raised, or its instance crashed"
"""The one excuse that needs a log line instead of a count."""


class Excuses:
    """Says why the law allows a loss, a refusal or a failed call; None if it does not."""

    def __init__(self, ledger):
        self.ledger, self.program = ledger, ledger.program
        self.casts = list(ledger.casts.values())
        self.overran = cache(self._overran)

    # Losses

    def for_loss(self, cast):
        if cast.outcome == "raised":
            spec = self.program.actor(cast.to)
            return CRASH if spec and (spec.poison or spec.outage) else None
        if cast.outcome == "cut":
            return self._for_cut(cast)
        if cast.event == "spin" and self._has_ended(cast.sender.life):
            return "a loop ends with its instance"
        run = cast.sender.run
        is_cut = cast.sender.code == "cast" and cast.tried >= run.ending + 0.75 * DRAIN
        if is_cut and self.overran(run):
            return "drain_timeout ended while the handler that made it ran"
        return self._for_mailbox(cast) or self._for_shutdown(cast)

    def _for_cut(self, cast):
        spec, run = self.program.actor(cast.to), cast.life.run
        if spec and spec.concurrent and cast.life.crashed <= cast.ended:
            return CRASH
        if cast.ended >= run.ending + DRAIN / 2 and self.overran(run):
            return "drain_timeout ended while its handler ran"
        is_late = spec and cast.ended - cast.begun >= DRAIN / 2
        if is_late and any(self._is_gone(to, cast.ended) for to in spec.to):
            return (
                "drain_timeout ended while it waited for a node that has ended for good"
            )
        is_moving = spec and spec.concurrent and not spec.node
        if is_moving and cast.begun <= run.ending + 0.1 <= cast.ended - DRAIN / 5:
            return "an entity's share of drain_timeout ended while its handler ran"
        is_plain = spec and spec.concurrent and not spec.keep
        if is_plain and cast.ended >= self._restart_after(cast) - SPIN:
            return "its actor restarted, without keep_casts"
        return None

    def _for_mailbox(self, cast):
        spec = self.program.actor(cast.to)
        restart = self._restart_after(cast) if spec and not spec.keep else inf
        if restart < inf and restart <= self._passed(cast):
            return "its actor restarted, without keep_casts"
        if spec and spec.keep and self.crashes_in_a_row(spec.name) >= MAX_POISON:
            return "too many kept casts crashed in a row"
        return None

    def _for_shutdown(self, cast):
        made_in = cast.sender.run
        for run in self._runs_of(cast.to):
            if not cast.tried <= run.ended < inf or run.ending > self._passed(cast):
                continue
            if made_in is run and self._casts_upstream(cast):
                return "new work cast to an actor that was started after its own"
            if made_in is run and self._came_after_the_turn(cast):
                return "new work from outside of handlers met an actor that stops"
            if made_in is run and self.overran(run):
                return "drain_timeout ended while it waited within its node"
            if made_in is not run and made_in.ended <= self._back_at(run) < inf:
                return "its node restarted, and its sender had ended"
        for run in self._runs_of(cast.to):
            is_away = run.ended < cast.tried < self._back_at(run) < inf
            if made_in is not run and is_away and made_in.ended <= self._back_at(run):
                return "its node restarted, and its sender had ended"
            if made_in is not run and self._has_left(run) and self.node_of(cast.to):
                return "its node ended for good"
        return None

    # Refusals and failed calls

    def for_refusal(self, cast):
        sender, error = cast.sender, cast.error
        is_local = self.node_of(cast.to) == sender.run.node
        if sender.run.ending <= cast.refused and isinstance(error, ENDED):
            if sender.code == "outside" or cast.event == "spin":
                return "the sender's node ends"
            if self._is_late(sender, cast.refused) and not self.node_of(cast.to):
                return "drain_timeout ends for the sender"
            if is_local and (
                self._casts_upstream(cast) or self._is_late(sender, cast.refused)
            ):
                return "the receiver has stopped in its turn"
        if self._is_gone(cast.to, cast.refused):
            return "the receiver's node has ended for good"
        if self._is_away(cast.to, cast.tried, cast.refused):
            if isinstance(error, OutboxFull):
                return "the outbox is full while the receiver is away"
            if sender.code != "cast" and isinstance(error, NodeUnknown | NodeDown):
                return "only the handler of a cast waits for a node that has left"
        is_full = isinstance(error, MailboxFull)
        if is_full and cast.refused - cast.tried >= BUSY_WAIT - 0.01:
            return self._for_standstill(cast) or self._for_excess(cast)
        return None

    def _for_excess(self, cast):
        most = Config(**dict(self.program.config)).window_records
        earlier = (c for c in self.casts if c.to == cast.to and not c.error)
        waited = sum(
            c.sender.code == "outside"
            and c.tried + BUSY_WAIT - 0.01 <= c.accepted < cast.refused
            for c in earlier
        )
        if cast.sender.code == "outside" and waited >= most:
            return "the mailbox has taken `window_records` casts beyond its limit"
        return None

    def _for_standstill(self, cast):
        for other in self.casts:
            if other.to == cast.to and other.call and other.begun < cast.refused:
                end = min(other.call.ended, cast.refused)
                if end > cast.tried and end - other.begun >= BUSY_WAIT - 1:
                    return "the receiver stood still in a call"
        return None

    def for_failed_call(self, call):
        sender = call.sender
        if self._is_gone(call.to, call.ended):
            return "the callee's node has ended for good"
        if self._is_late(sender, call.ended):
            return "drain_timeout ends for the caller"
        if sender.code == "outside":
            return self._for_outside_call(call)
        if self._is_new(sender, call.began) and self._is_upstream(sender, call.to):
            return "new work called an actor that was started after its own"
        for run in self._runs_of(call.to):
            is_cut = call.began < run.ended and run.ending + DRAIN / 2 <= call.ended
            if is_cut and self.overran(run):
                return "drain_timeout ended for the callee"
        return None

    def _for_outside_call(self, call):
        if self._is_away(call.to, call.began, call.ended):
            return "only the handler of a cast waits for a restart"
        crashes = [
            c.ended for c in self.casts if c.to == call.to and c.outcome == "raised"
        ]
        if call.began <= min(crashes, default=-inf):
            return "the call was queued at a crash that counted"
        return None

    # What the ledger says about actors

    def node_of(self, name):
        spec = self.program.actor(name)
        return spec.node if spec else name.partition("@")[2]

    def crashes_in_a_row(self, name):
        """Return the longest series of poison casts that one run has begun."""
        spec, longest, row, run = self.program.actor(name), 0, 0, None
        begun = (cast for cast in self.casts if cast.to == name and cast.times)
        for cast in sorted(begun, key=lambda cast: cast.begun_step):
            row = row if cast.life.run is run else 0
            row, run = (row + 1) * (cast.outcome == "raised"), cast.life.run
            longest = max(longest, row)
        return longest if spec.poison else 0

    def _passed(self, cast):
        """Return when the first later cast of the same sender began."""
        return min(
            (
                other.begun
                for other in self.casts
                if other.step > cast.accepted_step and line_of(other) == line_of(cast)
            ),
            default=inf,
        )

    def _has_ended(self, life):
        later = (one for one in self.ledger.lives if one.actor == life.actor)
        return min(life.run.ending, life.crashed) < inf or list(later)[-1] is not life

    def _restart_after(self, cast):
        """Return when a fault of the program next ended an instance of the receiver."""
        spec, times = self.program.actor(cast.to), [inf]
        family = [spec]
        if spec.supervised and self.program.strategy != "one_for_one":
            family = [
                a for a in self.program.actors if a.supervised and a.node == spec.node
            ]
        if any(actor.has_faults for actor in family):
            lives = [life for life in self.ledger.lives if life.actor == cast.to]
            for life, following in zip(lives, [*lives[1:], None], strict=True):
                if following and following.run is life.run:
                    times.append(following.began)
                elif spec.has_faults:
                    times.append(life.crashed)
        return min(time for time in times if time >= cast.tried)

    # What the ledger says about nodes

    def _runs_of(self, name):
        node = self.node_of(name)
        nodes = [node] if node else self.program.nodes
        return [run for run in self.ledger.runs if run.node in nodes]

    def _back_at(self, run):
        later = (
            r for r in self.ledger.runs if r.node == run.node and r.began > run.began
        )
        return next((each.known for each in later), inf)

    def _has_left(self, run):
        return run.ending < inf and self._back_at(run) == inf

    def _is_gone(self, name, at):
        runs = self._runs_of(name) if self.node_of(name) else ()
        return any(self._has_left(run) and run.ending <= at for run in runs)

    def _is_away(self, name, since, until):
        runs = self._runs_of(name)
        return any(r.ending <= until and since <= self._back_at(r) for r in runs)

    def has_moved(self, name, since, until):
        """Return whether an entity may have changed its host meanwhile."""
        return not self.node_of(name) and self._is_away(name, since - 1, until)

    def _is_late(self, sender, at):
        return at >= sender.run.ending + DRAIN / 2 and self.overran(sender.run)

    def _casts_upstream(self, cast):
        sender = cast.sender
        return self._is_new(sender, cast.tried) and self._is_upstream(sender, cast.to)

    def _came_after_the_turn(self, cast):
        """Return whether a task cast when its node no longer waited for earlier casts."""
        run = cast.sender.run
        if cast.sender.code != "outside" or cast.accepted < run.ending:
            return False
        return cast.accepted >= run.ending + DRAIN / 2 or not any(
            other.life.run is run
            and other.begun < run.ending < cast.accepted < other.ended
            for other in self.casts
            if other.life and other.event == "put" and self.node_of(other.to)
            if not self.program.actor(other.to).concurrent
        )

    def _is_upstream(self, sender, to):
        order = self.program.start_order(sender.run.node)
        is_here = sender.name in order and to in order
        return is_here and order.index(sender.name) <= order.index(to)

    def _is_new(self, sender, at):
        """Return whether work entered its node, or began there, during the shutdown."""
        run = sender.run
        while sender.cause is not None and sender.run is run:
            sender, at = sender.cause.sender, sender.cause.accepted
        return at >= run.ending - 0.01

    def _overran(self, run):
        """Return whether a shutdown had more work than fits, and could return none."""
        if run.ended - run.ending < DRAIN / 2:
            return False
        work, spans, at_work = defaultdict(list), defaultdict(list), defaultdict(float)
        for cast in self.casts:
            is_here = cast.life.run is run if cast.life else cast.sender.run is run
            spec = self.program.actor(cast.to)
            if not is_here or not spec or cast.ended <= run.ending:
                continue
            if spec.node not in (run.node, "") or cast.tried > run.ended:
                continue
            seconds = SPIN if cast.event == "spin" else spec.seconds
            if spec.outage and run.ending < spec.outage[1]:
                seconds += OUTAGE_PAUSE
            if cast.call:
                seconds += min(cast.call.ended, run.ended) - cast.call.began
            if cast.event != "spin" and self._must_finish(cast, run):
                work[spec].append(seconds)
                if cast.times:
                    spans[spec].append((cast.begun, cast.begun + seconds))
            else:
                at_work[spec] = max(at_work[spec], seconds)
        total = sum(at_work.values())
        for spec, each in work.items():
            rounds = ceil(len(each) / spec.mailbox)
            side_by_side = max(max(each) * rounds, _covered(spans[spec], run.ending))
            total += side_by_side if spec.concurrent else sum(each)
            total += len(each) * SPIN * bool(spec.loop)
        return total > FITS

    def _must_finish(self, cast, run):
        """Return whether an ending node had to handle a cast, and could not return it."""
        root = cast
        while root.sender.run is run and root.sender.cause is not None:
            root = root.sender.cause
        made_in = root.sender.run
        if made_in is run or made_in.ending < run.ended:
            return True
        if root.accepted > run.ending + 0.1:
            return not self.node_of(root.to)  # the door is closed, but not for entities
        return root is not cast or not run.stays or not self.node_of(cast.to)


def _covered(spans, since):
    """Return for how many seconds after a time at least one of the spans lasts."""
    total = 0.0
    for start, end in sorted(spans):
        total, since = total + max(0.0, end - max(start, since)), max(since, end)
    return total


def line_of(cast):
    """Return what the casts have in common whose order the law promises."""
    return cast.sender.name, cast.sender.run, cast.to, cast.event
