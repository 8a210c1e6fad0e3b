"""What a program has seen of its own casts. The actors write it, the judge reads it."""

from __future__ import annotations

import logging
import re
from collections import Counter
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import count
from math import inf

from clusterkit.errors import ClusterError

FATES = logging.getLogger("clusterkit.casts")

LOSSES = ("actor_ended", "no_actor", "mailbox_full")
"""The reasons under which a node counts a lost cast."""


@dataclass(eq=False)
class Run:
    """One process of a node or a client."""

    node: str
    began: float
    stays: bool = True
    known: float = inf  # when all members had learnt of it
    offline: float = inf  # when an operator took it offline, or began to remove it
    cut_off: float = inf  # when its first partition began
    ending: float = inf
    ended: float = inf
    counted: int = 0  # the casts that it has reported as lost

    @property
    def takes_keys_until(self):
        return min(self.offline, self.ending)

    def read_counts(self, statistics):
        self.counted = sum(statistics.dropped.get(reason, 0) for reason in LOSSES)
        self.counted += sum(statistics.undelivered.values())


@dataclass(eq=False)
class Life:
    """One instance of an actor."""

    actor: str
    run: Run
    began: float
    opening: float = 0.0  # the seconds that its `init` takes
    crashed: float = inf
    exited: float = inf
    farewell: str = ""  # how far its `terminate` came: `begun` or `done`
    closed: float = inf  # when its `terminate` was done
    copy: int = 0
    beaten: float = -inf  # when its timer last fired


@dataclass(eq=False)
class Sender:
    """The code that makes a cast or a call."""

    name: str
    run: Run
    code: str  # `cast`, `call`, `timer`, `init`, `terminate` or `outside`
    life: Life | None = None
    cause: Cast | Call | None = None


@dataclass(eq=False)
class Call:
    sender: Sender
    to: str
    began: float
    number: int
    turn: int = 0
    is_order: bool = False
    life: Life | None = None  # where an order began
    begun: float = inf  # and when
    timeout: float = inf
    waits: float = 0.0  # the seconds of a concurrent order
    ended: float = inf
    error: str = ""  # the name of its class
    is_answered: bool = False


@dataclass(eq=False)
class Cast:
    number: int
    sender: Sender
    to: str
    event: str
    tried: float
    step: int  # orders what happens at one time
    size: int = 0
    laps: int = 0
    turn: int = 0  # its place among the messages of its source, which picks the copy
    accepted: float = inf
    accepted_step: float = inf
    refused: float = inf
    error: str = ""  # the name of its class
    begun: float = inf
    begun_step: float = inf
    times: int = 0
    life: Life | None = None
    ended: float = inf
    outcome: str = ""  # `done`, `raised` or `cut`
    call: Call | None = None

    def __str__(self):
        return f"{self.event} #{self.number} from {self.sender.name} to {self.to}"

    @property
    def is_lost(self):
        return (self.accepted < inf or self.times > 0) and self.outcome != "done"


@dataclass(eq=False)
class Report:
    """A node's word that it has dropped or returned casts. Old releases give none."""

    run: Run
    at: float
    to: str
    fate: str
    reason: str
    n: int

    def __str__(self):
        return f"{self.run.node} has {self.fate} {self.n} for {self.to}: {self.reason}"


@dataclass(eq=False)
class Ledger:
    program: object
    now: object
    is_simulated: bool = True
    is_loaded: bool = False  # timers cast only meanwhile
    is_over: bool = False  # loops and timers end
    is_closed: bool = False  # what follows is only the end of the test
    stirred: float = 0.0  # when a cast or a call last came a step further
    casts: dict = field(default_factory=dict)
    calls: list = field(default_factory=list)
    runs: list = field(default_factory=list)
    lives: list = field(default_factory=list)
    story: list = field(default_factory=list)
    logged: list = field(default_factory=list)
    reports: list = field(default_factory=list)
    deaths: list = field(default_factory=list)  # when which run took whom for dead
    stuck: list = field(default_factory=list)
    values: dict = field(default_factory=dict)  # at the end, by entity and copy
    silent: list = field(default_factory=list)  # the entities whose timer has stopped
    longest: Counter = field(default_factory=Counter)  # of each mailbox
    begun: Counter = field(default_factory=Counter)  # by each worker
    steps: count = field(default_factory=count)
    numbers: count = field(default_factory=count)

    def __getstate__(self):
        """Leave out what only the run needs, and each object of the product."""
        story = [(at, tuple(map(str, words))) for at, words in self.story]
        return (
            vars(self) | dict.fromkeys(("now", "steps", "numbers")) | {"story": story}
        )

    def tell(self, *words):
        if not self.is_closed:
            self.story.append((self.now(), words))

    def run_of(self, node):
        return next(run for run in reversed(self.runs) if run.node == node)

    def begin_run(self, node, *, stays=True):
        self.runs.append(run := Run(node, self.now(), stays))
        self.tell(node, "starts")
        return run

    def is_settled(self):
        """Return whether each cast was refused or has ended, apart from loops."""
        return all(
            cast.outcome or cast.error or cast.event == "spin"
            for cast in list(self.casts.values())
        )

    @contextmanager
    def casting(self, sender, to, event, size=0, laps=0, turn=0):
        """Record a cast that the block makes. A refusal is left to the judge."""
        number, step = next(self.numbers), next(self.steps)
        cast = Cast(number, sender, to, event, self.now(), step, size, laps, turn)
        self.casts[number] = cast
        try:
            yield cast
        except ClusterError as error:
            self.stirred = cast.refused = self.now()
            cast.error = type(error).__name__
            self.tell(cast, "is refused:", repr(error))
        except BaseException:
            cast.outcome = cast.outcome or "withdrawn"
            raise
        else:
            self.stirred = cast.accepted = self.now()
            cast.accepted_step = next(self.steps)
            self.tell(cast, "is accepted")

    @contextmanager
    def handling(self, number, life):
        """Record a cast that the block handles."""
        cast = self.casts[number]
        cast.times += 1
        cast.life, cast.begun_step, cast.outcome = life, next(self.steps), ""
        self.stirred = cast.begun = self.now()
        self.tell(cast, "begins on", life.run.node)
        outcome = "cut"
        try:
            yield cast
            outcome = "done"
        except Exception:
            outcome, life.crashed = "raised", min(life.crashed, self.now())
            raise
        finally:
            if not self.is_closed:
                self.stirred = cast.ended = self.now()
                cast.outcome = outcome
                self.tell(cast, "ends:", outcome)

    @contextmanager
    def calling(self, sender, to, turn=0):
        """Record a call that the block makes. An error is left to the judge."""
        self.calls.append(call := Call(sender, to, self.now(), len(self.calls), turn))
        self.tell(sender.name, "calls", to)
        try:
            yield call
        except ClusterError as error:
            call.error = type(error).__name__
            self.tell("the call from", sender.name, "to", to, "fails:", repr(error))
        else:
            call.is_answered = True
        finally:
            self.stirred = call.ended = self.now()

    @contextmanager
    def reading_log(self):
        """Collect the warnings of all nodes and the fates of casts, instead of printing them."""
        logger, handler = logging.getLogger("clusterkit"), logging.Handler()
        handler.emit = self._note
        level, propagate = logger.level, logger.propagate
        logger.setLevel(logging.WARNING)
        FATES.setLevel(logging.DEBUG)
        logger.addHandler(handler)
        logger.propagate = False
        try:
            yield
        finally:
            logger.removeHandler(handler)
            logger.setLevel(level)
            FATES.setLevel(logging.NOTSET)
            logger.propagate = propagate

    def _report(self, node, actor="", **fields):
        run = self.run_of(node.partition(".")[0])  # a client's name has a suffix
        to = re.split("[-/]", actor)[0]  # without its copy or key
        self.reports.append(Report(run, self.now(), to, **fields))

    def _note(self, record):
        if record.name == FATES.name:
            self._report(**record.fields)
            return
        fields = {key: str(it) for key, it in getattr(record, "fields", {}).items()}
        self.logged.append((getattr(record, "event", ""), fields))
        self.tell("log:", record.getMessage()[:200])

    def text(self):
        reports = [(report.at, [report]) for report in self.reports]
        story = sorted(self.story + reports, key=lambda entry: entry[0])
        lines = (f"{at:8.3f} {' '.join(map(str, words))}" for at, words in story)
        return "\n".join(lines)
