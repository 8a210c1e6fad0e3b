"""Random sagas, and a model of the effects that they may have.

A saga is a tree of `Part`s, which follows from the key of its entity. Timing decides its races
and timeouts, so two runs may differ. Each such part ends with a step that acts on its *verdict*.
The model accepts only the effects of one uninterrupted run with these verdicts.
"""

from __future__ import annotations

import asyncio  # noqa: TID251
import random
from collections import defaultdict
from contextlib import suppress
from functools import partial
from typing import NamedTuple

import trio

import clusterkit
from clusterkit import Rejected, StepFailed, aio, call

SIMULATED_TICK = 1.0

LEAVES = ("step", "step", "step", "update", "flaky", "sleep", "until")
PLAIN = ("sequence", "sequence", "choice", "group", "gather")
TIMED = ("timeout", "wait_for", "expiry")
CANCELLING = (*TIMED, "race", "failure")
FORMS = (*PLAIN, *CANCELLING, "ranking", "reminder", "left behind")


class Part(NamedTuple):
    """A node of the tree. Its name begins with that of its parent."""

    form: str
    name: str
    ticks: int
    parts: tuple[Part, ...] = ()

    def __str__(self):
        line = f"{'  ' * len(self.name)}{self.name}: {self.form} {self.ticks}"
        return "\n".join([line, *map(str, self.parts)])


def draw(key):
    """Return the saga of a key. If that begins with `plain`, no timing decides anything.

    A timer of the loop begins anew at each start. So none is in a race whose loser goes on, and
    one is inside another only if no steps run beside them.
    """
    rng, forms = random.Random(key), PLAIN if key.startswith("plain") else FORMS

    def part(name, depth, outer):
        if depth <= 0:
            return Part(rng.choice(LEAVES), name, rng.choice([0, 0, 1, 1, 2, 5]))
        is_alone = outer <= {*TIMED, "sequence", "choice"}
        may_time = is_alone or outer.isdisjoint([*TIMED, "ranking", "reminder"])
        form = rng.choice([one for one in forms if may_time or one not in TIMED])
        outer = outer | {form}
        parts = [part(name + x, depth - rng.choice([1, 1, 2]), outer) for x in "ab"]
        return Part(form, name, rng.choice([1, 2, 3, 6]), tuple(parts))

    rest = Part("sleep", "sb", 10)  # it is parked here, and so passes all steps again
    return Part("sequence", "s", 0, (part("sa", rng.choice([1, 2, 2, 3]), set()), rest))


class Line(NamedTuple):
    """An entry of the journal, which is outside of the store."""

    event: str
    name: str = ""
    value: object = None
    message_id: str = ""


class OnTrio:
    """Runs the parts of one start. Each form is a method, which may return a verdict."""

    wait = staticmethod(trio.sleep)

    def __init__(self, entity, run):
        self.entity, self.run, self.tick = entity, run, entity.tick

    async def play(self, part):
        branches = [partial(self.play, each) for each in part.parts]
        verdict = await getattr(self, part.form.replace(" ", "_"))(part, *branches)
        if verdict is not None:
            await self.act(part.name, verdict)

    async def act(self, name, value=None, ticks=0, tries=None):
        result = await self.run.step(name, self.effect, name, value, ticks, tries=tries)
        self.entity.note("returned", name, result)
        return result

    async def effect(self, name, value, ticks) -> int:
        """Only the first try is slow, so a loser that ran again would win."""
        is_first = all(line.name != name for line in self.entity.lines())
        self.entity.note("began", name, value, self.entity.message_id)
        await self.wait(ticks * self.tick * is_first)
        self.entity.note("acted", name)
        if value == "rejects":
            raise Rejected
        if value == "fails" or (value == "flaky" and is_first):
            raise OSError
        return random.getrandbits(30)

    def limit(self, part):
        """In real time, a busy machine could let a timeout expire around stored steps."""
        may_expire = self.tick == SIMULATED_TICK or part.form == "expiry"
        return part.ticks * self.tick if may_expire else 1000

    async def step(self, part):
        await self.act(part.name, ticks=part.ticks)

    async def flaky(self, part):
        await self.act(part.name, "flaky", part.ticks)

    async def update(self, part):
        await self.run.update(part.name, lambda: self.entity.state.append(part.name))

    async def sleep(self, part):
        await self.run.sleep(part.name, part.ticks * self.tick)

    async def until(self, part):
        def count():
            self.entity.meet_bug("condition")
            return len(self.entity.state)

        return str(await self.run.until(f"{part.name}?", count, timeout=self.tick))

    async def sequence(self, _, *branches):
        for branch in branches:
            await branch()
            self.entity.meet_bug("saga")

    async def choice(self, part, *branches):
        index = await self.act(f"{part.name}?") % 2
        await branches[index]()
        return "ab"[index]

    async def group(self, _, *branches):
        async with trio.open_nursery() as nursery:
            for branch in branches:
                nursery.start_soon(branch)

    gather = group

    @staticmethod
    async def first(branches, then=None):
        """Return the winner. The loser is cancelled, unless `then` acts on the winner."""

        async def compete(letter, branch):
            await branch()
            ended.append(letter)
            if then is None:
                nursery.cancel_scope.cancel()
            elif ended == [letter]:
                await then(letter)

        ended = []
        async with trio.open_nursery() as nursery:
            for letter, branch in zip("ab", branches, strict=True):
                nursery.start_soon(compete, letter, branch)
        return ended[0]

    async def race(self, _, *branches):
        return await self.first(branches)

    async def ranking(self, part, *branches):
        """A race whose loser goes on."""
        await self.first(branches, partial(self.act, part.name))

    async def reminder(self, part, *branches):
        """A sleep that cancels nothing."""
        timer = partial(self.run.sleep, f"{part.name}?", part.ticks * self.tick)
        await self.ranking(part, timer, partial(self.sequence, part, *branches))

    async def timeout(self, part, *branches):
        with trio.move_on_after(self.limit(part)):
            await self.sequence(part, *branches)
            return "ab"
        return ""

    wait_for = timeout

    async def expiry(self, part, *branches):
        """A timeout around a wait that nothing else ends.

        In real time, the steps come before it, as for `limit`. A timer of the loop is not
        stored, so the manual allows a replay to go beyond the place where it has expired.
        """
        never = partial(self.run.until, f"{part.name}?", lambda: False)
        if self.tick != SIMULATED_TICK:
            await self.sequence(part, *branches)
            branches = ()
        return await self.wait_for(part, *branches, never)

    async def refuse(self, part):
        how = "rejects" if part.ticks % 2 else "fails"
        await self.act(f"{part.name}?", how, part.ticks, tries=1)

    async def failure(self, part, first, second):
        """A step fails after the first branch. The verdict stands for a compensation."""
        failing = partial(self.sequence, part, first, partial(self.refuse, part))
        try:
            await self.group(part, failing, second)
        except* (Rejected, StepFailed):
            pass
        return "a"

    async def left_behind(self, part, first, second):
        """A step fails beside a slow one, which `gather` does not cancel."""
        await first()
        slow = partial(self.act, f"{part.name}!", ticks=4)
        try:
            await self.gather(part, slow, partial(self.refuse, part))
        except* (Rejected, StepFailed):
            await second()
        return "ab"


class OnAsyncio(OnTrio):
    """The same forms, as a program on asyncio writes them."""

    wait = staticmethod(asyncio.sleep)

    async def group(self, _, *branches):
        async with asyncio.TaskGroup() as group:
            for branch in branches:
                group.create_task(branch())

    async def failure(self, part, *branches):
        """Before Python 3.13, a group that fails can confuse a timeout of the same task."""
        await self.group(part, partial(super().failure, part, *branches))
        return "a"

    async def gather(self, _, *branches):
        await asyncio.gather(*(branch() for branch in branches))

    @staticmethod
    async def first(branches, then=None):
        async with asyncio.TaskGroup() as group:
            a, b = (group.create_task(branch()) for branch in branches)
            done, _ = await asyncio.wait([a, b], return_when="FIRST_COMPLETED")
            winner, loser = ("a", b) if a in done else ("b", a)
            if then is None:
                loser.cancel()
            else:
                await then(winner)
        return winner

    async def timeout(self, part, *branches):
        with suppress(TimeoutError):
            async with asyncio.timeout(self.limit(part)):
                await self.sequence(part, *branches)
                return "ab"
        return ""

    async def wait_for(self, part, *branches):
        with suppress(TimeoutError):
            await asyncio.wait_for(self.sequence(part, *branches), self.limit(part))
            return "ab"
        return ""


def player_class(journal, loop, *, seconds=SIMULATED_TICK, bugs=()):
    """Return the class of the entities.

    Args:
        journal: By key, what can `append` and list `Line`s.
        loop: `trio` or `asyncio`.
        seconds: Of a tick.
        bugs: Which of `saga`, `hook` and `condition` raise.
    """
    front, forms = (clusterkit, OnTrio) if loop == "trio" else (aio, OnAsyncio)

    class Player(front.DurableEntity[list[str]], kind="player"):
        tick = idle = seconds

        @call
        async def begin(self):
            await self.work.start()

        @call
        def updates(self):
            return self.state

        @clusterkit.saga(attempts=1000)
        async def work(self, run):
            self.note("start", value=self.node.name)
            await forms(self, run).play(draw(self.key))

        @work.ended
        def ended(self, run):
            self.state.append(run.outcome)
            self.meet_bug("hook")

        def meet_bug(self, place):
            if place in bugs:
                raise NameError(place)

        def lines(self):
            return journal[self.key]

        def note(self, *fields, **more):
            self.lines().append(Line(*fields, **more))

    return Player


def check(key, lines, updates):
    """Assert that one uninterrupted run could have left this journal and this state."""
    problems = list(Model(lines, updates).problems(saga := draw(key)))
    story = [" ".join(map(str, line[:3])) for line in lines]
    assert not problems, "\n".join([key, *problems, str(saga), *story, str(updates)])


class Model:
    """Compares the effects of a saga with its tree."""

    def __init__(self, lines, updates):
        self.lines, self.updates = lines, updates
        self.at = defaultdict(list)  # the positions, by event and name
        for index, line in enumerate(lines):
            self.at[line.event, line.name].append(index)

    def problems(self, saga):
        if self.updates[-1:] != ["done"] or len({*self.updates}) < len(self.updates):
            yield "the updates and the hook have not each applied once"
        for (event, name), indexes in list(self.at.items()):
            if name and len({self.lines[index] for index in indexes}) > 1:
                yield f"{name} {event} with different values"
            if event == "returned" and self.at["began", name][-1] > indexes[0]:
                yield f"{name} ran again after it had returned"
        yield from self.problems_of(saga, must_end=True)

    def problems_of(self, part, *, must_end):
        name, form, ended = part.name, part.form, "ab" * must_end
        must_act = must_end and form not in ("sleep", "sequence", "group", "gather")
        if must_act and not (name in self.updates or self.at["returned", name]):
            yield f"{name} has not run"
        if form in (*CANCELLING, "choice", "left behind"):
            for first in self.at["began", name][:1]:
                ended = self.lines[first].value
                for line in self.lines[first:]:
                    # Only its own form waits for a step that `gather` has left behind.
                    is_inside = line.name.startswith(name) and line.name != name
                    is_left = "!" in line.name[len(name) + 1 :]
                    if is_inside and not is_left and line.event != "returned":
                        yield f"{line.name} {line.event} after the verdict of {name}"
        for each in part.parts:
            yield from self.problems_of(each, must_end=each.name[-1] in ended)
