"""The table of `docs/reference/failures.md`: each cause of failure, for each kind of work."""

import json
from itertools import pairwise
from random import Random
from xml.etree import ElementTree as ET

import pytest
import trio
import trio.lowlevel

from clusterkit import (
    DurableEntity,
    Limit,
    Middleware,
    Rejected,
    RetryAfter,
    StepFailed,
    call,
    saga,
    task,
)
from clusterkit.entities.failures import Cause, Tally, after_step
from clusterkit.errors import ConfigError
from clusterkit.runtime.sure_bugs import is_sure_bug
from tests.durable.diaries import once
from tests.durable.failures.releases import HOUR, Release
from tests.durable.tasks.sagas import Saga
from tests.promises import Promise

# What becomes of the work: it `WAITS` and is done after the rollback, before what follows
# it; or it has ended after so many tries. `Held` waits, too, after so many deaths in a row.
WAITS = "waits"


class Held(int):
    def __repr__(self):
        return f"held after {int(self)}"


CAUSES = "rejected", "error", "later", "bug", "death", "outage", "shutdown"
TABLE = {
    "post": (1, 12, 12, WAITS, Held(13), WAITS, WAITS),
    "kept post": (1, WAITS, WAITS, WAITS, Held(13), WAITS, WAITS),
    "start of a child": (1, WAITS, WAITS, WAITS, Held(13), WAITS, WAITS),
    "reminder": (WAITS, WAITS, WAITS, WAITS, Held(14), WAITS, WAITS),
    "step": (1, WAITS, WAITS, WAITS, Held(5), WAITS, WAITS),
    "step with tries": (1, 3, 3, WAITS, Held(5), WAITS, WAITS),
    "step with fails_on": (1, WAITS, WAITS, WAITS, Held(5), WAITS, WAITS),
    "saga": (1, WAITS, WAITS, WAITS, Held(5), WAITS, WAITS),
    "saga with attempts": (1, WAITS, WAITS, WAITS, 5, WAITS, WAITS),
    "hook": (WAITS, WAITS, WAITS, WAITS, Held(5), WAITS, WAITS),
    "durable task": (1, 1, 1, 1, Held(5), WAITS, WAITS),
}
CELLS = [
    (work, cause, cell)
    for work, row in TABLE.items()
    for cause, cell in zip(CAUSES, row, strict=True)
    if (work, cause) != ("start of a child", "shutdown")  # that turn never waits
] + [(work, "lost slot", WAITS) for work in TABLE if work.startswith("step")]
ERRORS = {"rejected": Rejected, "error": KeyError, "later": lambda: RetryAfter(300)}
OPTIONS = {
    "step with tries": {"tries": 3},
    "step with fails_on": {"tries": 3, "fails_on": OSError},
}
INTERRUPTIONS = 14  # more than any kind of work has tries


class Cell(Release):
    """One piece of work that meets one cause, and the work that follows it."""

    def __init__(self, sim, work, cause):
        super().__init__(sim)
        self.work, self.cause = work, cause
        self.tries, self.is_trying = [], False
        self.cls, self.middleware = _job(self), _at_start(self)

    async def start(self):
        cls, middleware = self.cls, [self.middleware]
        await self.sim.start("a", entities=[cls], store="db", middleware=middleware)
        job = self.node.entity(cls, "k")
        if "post" in self.work:
            await job.post(cls.first)
            await job.post(cls.note, "second")
        else:
            starts = {
                "reminder": cls.set_reminder,
                "saga with attempts": cls.counted,
                "durable task": cls.plain,
            }
            await job.post(starts.get(self.work, cls.flow))

    def begin_try(self):
        if self.is_bad:
            self.tries.append(self.sim.wall())
            self.is_trying = True
            if self.cause == "bug":
                UNDEFINED  # noqa: B018, F821
            if self.cause in ERRORS:
                raise ERRORS[self.cause]()  # noqa: RSE102

    async def fault(self) -> None:
        self.begin_try()
        if self.cause == "death":
            await self.kill()
        elif self.is_bad:
            await trio.sleep(60 if self.cause != "outage" else 1)

    async def interrupt(self):
        """Wait for a try, and cut it short."""
        with trio.fail_after(2 * HOUR):
            while not self.is_trying:
                await trio.sleep(0.25)
        self.is_trying = False
        if self.cause == "shutdown":
            await self.sim.stop("a")
            await self.sim.restart("a")
        elif self.cause == "outage":
            self.sim.store("db").down()
            await trio.sleep(30)
            self.sim.store("db").up()
        else:
            self.sim.pause("a")
            await trio.sleep(20)
            self.sim.resume("a")


def _at_start(cell):
    class AtStart(Middleware):
        def incoming(self, message):
            if message.actor == "job/child" and message.event == "child":
                cell.begin_try()
                if cell.cause == "death" and cell.is_bad:
                    cell.die()
                elif cell.cause == "outage" and cell.is_bad:
                    cell.sim.store("db").down()

    return AtStart()


def _job(cell):
    work = cell.work

    class Job(
        DurableEntity[list[str]],
        kind="job",
        **({"set_aside": False} if work == "kept post" else {}),
    ):
        @call
        async def first(self):
            await cell.fault()
            self.note("first")

        @call
        def note(self, text) -> None:
            self.state.append(text)

        @call
        def notes(self):
            return self.state

        @call
        async def set_reminder(self):
            await self.remind("first", after=1)

        async def handle_reminder(self, reminder):
            await cell.fault()
            self.state += ["first", "second"]

        async def body(self, run):
            if work.startswith("step"):
                is_limited = cell.cause == "lost slot"
                limit = Limit("one", concurrency=1) if is_limited else None
                await run.step("s", cell.fault, limit=limit, **OPTIONS.get(work, {}))
            elif work == "start of a child":
                await run.child("c", self.node.entity(Job, "child"), Job.child)
            elif work != "hook":
                await cell.fault()

        @saga(public=True)
        async def flow(self, run) -> None:
            await self.body(run)

        @saga(public=True, attempts=5)
        async def counted(self, run) -> None:
            await self.body(run)

        @task(durable=True, public=True)
        async def plain(self, run) -> None:
            await self.body(run)

        @saga(public=True)
        async def child(self, run) -> None: ...

        @flow.ended
        @counted.ended
        @plain.ended
        async def ended(self, run):
            if work == "hook":
                await cell.fault()
            self.state += ["first", "second"][run.outcome != "done" :]

    return Job


@Promise("failing-work-backs-off")
@pytest.mark.parametrize("cause", ["error", "bug", "death"])
@pytest.mark.parametrize("work", ["post", "reminder", "step", "saga", "hook"])
@once
async def test_the_pauses_between_tries_grow(sim, work, cause):
    cell = Cell(sim, work, cause)
    await cell.start()
    await cell.live(300, awake=3)
    pauses = [later - earlier for earlier, later in pairwise(cell.tries)]
    assert min(pauses) >= 0.49
    assert max(pauses) >= 30


@Promise("stored-work-survives")
@Promise("host-killing-work-held")
@pytest.mark.parametrize(("work", "cause", "expected"), CELLS, ids=str)
@once
async def test_the_table(sim, work, cause, expected):
    cell = Cell(sim, work, cause)
    cls = cell.cls
    await cell.start()
    is_interrupted = cause in ("outage", "shutdown", "lost slot")
    if not is_interrupted:
        await cell.live(2 * HOUR, awake=5)
    else:
        for _ in range(4 if cause == "lost slot" else INTERRUPTIONS):
            await cell.interrupt()
    cell.is_bad = False
    if (work, cause) == ("reminder", "outage"):
        await trio.sleep(
            300
        )  # its host backs off by the loop's clock, which no skip moves
    await cell.live(8 * HOUR if cause == "death" else 1.1 * HOUR, awake=70)

    notes = await cell.node.entity(cls, "k").call(cls.notes)
    if isinstance(expected, Held):
        pauses = [b - a for a, b in zip(cell.tries, cell.tries[1:], strict=False)]
        in_a_row = 1 + next(n for n, pause in enumerate(pauses) if pause >= 1200)
        assert (notes, in_a_row) == (["first", "second"], expected)
        assert cell.kills <= expected + 2
    elif expected == WAITS:
        assert notes == ["first", "second"]
        assert is_interrupted or len(cell.tries) > 12
    else:
        assert (notes, len(cell.tries)) == (["second"], expected)


@Promise("step-is-retried")
@pytest.mark.parametrize(
    ("error", "fails_on", "ends"),
    [
        (OSError(), OSError, True),
        (ExceptionGroup("", [KeyError(), OSError()]), (EOFError, OSError), True),
        (OSError(), (), False),
        (RetryAfter(1), RetryAfter, True),
        (NameError(), Exception, True),
    ],
)
@once
async def test_fails_on_names_the_errors_that_use_up_tries(sim, error, fails_on, ends):
    async def fail() -> None:
        raise error

    async def script(_, run):
        with pytest.raises(StepFailed):
            await run.step("s", fail, tries=3, fails_on=fails_on)
        failed.append(True)

    failed = []
    await Saga(script).start(sim)
    await trio.sleep(10)
    assert bool(failed) == ends


@Promise("stored-work-survives")
@pytest.mark.parametrize("hops", [0, 2])
@pytest.mark.parametrize("event", ["typo", "attribute", "formula", "data", "parser"])
@once
async def test_a_called_actor_tells_its_sure_bug(sim, event, hops):
    class Callee(DurableEntity[int], kind="callee"):
        @call
        async def ask(self, hops: int) -> None:
            if hops:
                await self.node.entity(Callee, hops).call(Callee.ask, hops - 1)
            {
                "typo": lambda: NOPE,  # noqa: F821
                "attribute": lambda: self.nope,
                "formula": lambda: eval("price"),
                "data": lambda: getattr(self, event),
                "parser": _last_word,
            }[event]()

        @saga(public=True)
        async def flow(self, run) -> None:
            ref = self.node.entity(Callee, "first")
            with pytest.raises(StepFailed):
                await run.step("s", ref.call, Callee.ask, hops, tries=2)
            failed.append(True)

    failed = []
    node = await sim.start("a", entities=[Callee], store="db")
    await node.entity(Callee, "saga").post(Callee.flow)
    await trio.sleep(8)
    assert bool(failed) == (event in ("formula", "data", "parser"))


@pytest.mark.parametrize("wrong", [OSError(), [OSError], "OSError", BaseException, 0])
@once
async def test_fails_on_must_name_errors(sim, wrong):
    async def script(_, run):
        with pytest.raises(ConfigError, match="fails_on must be a class of errors"):
            await run.step("s", print, tries=1, fails_on=wrong)
        refused.append(True)

    refused = []
    await Saga(script).start(sim)
    await trio.sleep(1)
    assert refused


@Promise("step-is-retried")
@pytest.mark.parametrize("seed", range(20))
def test_only_errors_end_a_step_and_no_pause_exceeds_an_hour(seed):
    rng, tally, counted = Random(seed), Tally(), 0
    tries = rng.randint(1, 30)
    while True:
        cause = rng.choice([Cause.FAILED, Cause.LATER, Cause.BUG, Cause.LOST_SLOT])
        tally, pause = after_step(cause, tally, rng, tries)
        counted += cause in (Cause.FAILED, Cause.LATER)
        assert (pause is None) == (counted == tries)
        if pause is None:
            break
        assert 0 <= pause <= HOUR


def _optional():
    import no_such_module  # noqa: F401


def _last_word(text=""):
    for word in text.split():  # noqa: B007
        pass
    return word


def _query():
    class UndefinedVariableError(NameError): ...

    raise UndefinedVariableError


@Promise("stored-work-survives")
@pytest.mark.parametrize(
    ("function", "is_sure"),
    [
        (lambda: NOPE, True),  # noqa: F821
        (lambda: json.lodas, True),
        (lambda: Random.nope, True),
        (lambda: {}["a"], False),
        (lambda: None.a, False),
        (lambda: getattr(json, "".join("ab")), False),
        (lambda: getattr(json, "ab".upper()[:0] + "upper"), False),
        (lambda: Cause.NOPE, True),
        (lambda: ET.fromstring("<a"), False),
        (lambda: eval("1 +"), False),
        (lambda: eval("price * 2", {}), False),
        (lambda: eval(compile("[x for _ in 'a']", "<rule>", "eval")), False),
        (_optional, False),
        (_query, False),
        (_last_word, False),
    ],
)
def test_only_errors_that_no_data_can_raise_are_sure_bugs(function, is_sure):
    with pytest.raises(Exception) as caught:  # noqa: PT011
        function()
    assert is_sure_bug(caught.value) == is_sure
