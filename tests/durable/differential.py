"""Plays a seeded program in the simulator and on real nodes, beside a plain model.

After each step the answer and the store must be what the model says. The model shares no
code with clusterkit, so it also finds what is wrong everywhere alike. At the end the rows
of all places must be equal, apart from their random defaults.
"""

import json
import sqlite3
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, closing
from copy import deepcopy
from dataclasses import dataclass, field
from functools import cache, partial
from itertools import count
from math import inf
from random import Random

import trio

from clusterkit.errors import ClusterError
from clusterkit.testing import simulate
from tests.store.nodes import node_with
from tests.waiting import until

from .folders import (
    KINDS,
    LEAVES,
    PATCHES,
    STARTERS,
    VALUES,
    Contents,
    describe,
    describe_page,
    edit,
    spoil,
)

KEYS = ["ann", "Ann é%"]
SET_ASIDE = 2**62
DAY = 86400
FAILURES = {
    "reject": "Rejected",
    "delete and reject": "Rejected",
    "crash": "RemoteFault",
    "misfit": "RemoteFault",
    "share and change a constant": "RemoteFault",
    "share and change a constant deep down": "RemoteFault",
    "share a field and crash": "RemoteFault",
}
STEPS = [" change", " copy", " echo", " nap", " refuse", "+signed"]
"""How the ids of the rows of a waiting saga end."""
MIX = {
    "write": 10,
    "read": 6,
    "fail": 4,
    "erase": 3,
    "restart": 1.5,
    "watch": 2,
    "send": 2,
    "begin": 1.5,
    "release": 1.5,
    "order": 3,
    "sign": 2,
    "assign_leaf": 1.5,
    "record": 6,
    "record_and_write": 3,
    "page": 3,
    "browse": 3,
    "trim": 2,
    **dict.fromkeys(["unsendable", "post", "once", "names", "take", "clock_moves"], 1),
    **dict.fromkeys(
        [
            "erase_and_post",
            "erase_and_record",
            "erase_from_outside",
            "send_refused",
            "remind",
            "plan",
            "unplan",
            "find",
        ],
        1,
    ),
}


class Difference(AssertionError):
    """Two places, or a place and the model, disagree."""


def program(seed, length):
    """Return steps. Each has a verb, the kind and key of an entity, and arguments."""
    rng, model = Random(seed), Model()
    names = rng.sample([(kind, key) for kind in KINDS for key in KEYS], 4)

    def change():
        word = rng.choice("abc")
        return rng.choice(
            [
                *(("set", *rng.choice(VALUES)) for _ in range(4)),
                ("set", "patch", rng.choice(PATCHES)),
                (rng.choice(["rename", "tag the patch"]), word),
                (rng.choice(["append", "append to groups", "tag"]), word),
                ("copy",),
                ("append", word),
            ]
        )

    def bounds():
        side = rng.choice(
            [{}, {"after": rng.randrange(4)}, {"before": rng.randint(1, 5)}]
        )
        return side | {"limit": rng.choice([1, 2, 50])}

    def step(number):
        [verb] = rng.choices(list(MIX), list(MIX.values()))
        args = {
            "write": [change()],
            "unsendable": [rng.choice(["argument", "result"])],
            "post": [change()],
            "erase_and_post": [change()],
            "once": [rng.choice("xy")],
            "fail": [change(), rng.choice(list(FAILURES))],
            "send": [rng.choice(names), change()],
            "send_refused": [rng.choice(names)],
            "begin": [f"task {number}", change()],
            "order": [f"saga {number}", change()],
            "assign_leaf": [rng.randrange(len(LEAVES))],
            "plan": [rng.choice("xy")],
            "unplan": [rng.choice("xy")],
            "record_and_write": [change(), bounds()],
            "page": [bounds()],
            "browse": [bounds()],
            "trim": [rng.randint(1, 4)],
        }
        name = rng.choice(names)
        if verb == "sign":
            name = max(names, key=lambda name: len(model.folders[name].sagas))
            args[verb] = [min(model.folders[name].sagas, default="no saga")]
        if verb == "fail" and name[0] != "plain" and model.folders[name].task_keys:
            # The restart after a crash waits for the tasks, and would race the next step.
            args[verb][1] = "reject"
        getattr(model, verb)(name, *args.get(verb, ()))
        return verb, name, *args.get(verb, ())

    last = [("restart", names[0]), *((v, n) for v in ("find", "read") for n in names)]
    last += [("browse", name, {"limit": 50}) for name in names]
    return [*map(step, range(length)), *last]


@dataclass
class Folder:
    """What the model knows of one key. `origin` stands for its random default."""

    state: Contents = field(default_factory=Contents)
    origin: int | None = None
    is_running: bool = False
    is_stored: bool = False
    is_deleted: bool = False
    is_unsaved: bool = False
    reminders: set = field(default_factory=set)
    tasks: dict = field(default_factory=dict)
    sagas: dict = field(default_factory=dict)
    answers: dict = field(default_factory=dict)
    set_aside: list = field(default_factory=list)  # the senders of those posts
    entries: dict = field(default_factory=dict)
    last_number: int = 0

    @property
    def task_keys(self):
        return sorted([*self.tasks, *self.sagas])


class Model:
    """What the manual promises. Each verb is a method that returns the answer."""

    def __init__(self):
        self.folders = {(kind, key): Folder() for kind in KINDS for key in KEYS}
        self._origins = count()

    def rows(self):
        folders = sorted(self.folders.items())
        return {
            "states": [name for name, f in folders if f.is_stored],
            "reminders": [
                (*name, r) for name, f in folders for r in sorted(f.reminders)
            ],
            "tasks": [(*name, t) for name, f in folders for t in f.task_keys],
            "steps": sorted(
                (*name, s) for name, f in folders for s in STEPS * len(f.sagas)
            ),
            "entries": [(*name, n) for name, f in folders for n in f.entries],
            "posts": [(*n, SET_ASIDE) for n, f in folders for _ in f.set_aside],
        }

    def view(self, name):
        state = self.folders[name].state
        return [describe(state)["edits"], state.names]

    def _reset(self, name):
        folder = self.folders[name]
        folder.state = Contents()
        folder.origin = next(self._origins) if name[0] in {"time", "id"} else None

    def _start(self, name):
        folder = self.folders[name]
        if not folder.is_running:
            folder.is_running = True
            if not folder.is_stored:
                self._reset(name)
                folder.is_unsaved = name[0] != "plain"
            if name[0] == "init":
                folder.state.owner = name[1]
        return folder

    def _turn(self, name, *, revives=False):
        """Store what the start has made, unless the key is deleted and stays so."""
        folder = self._start(name)
        folder.is_stored |= folder.is_unsaved and (revives or not folder.is_deleted)
        return folder

    def write(self, name, change):
        folder = self._turn(name)
        edit(folder.state, *deepcopy(change))
        folder.is_stored = True
        return folder.state.edits

    def unsendable(self, name, what):
        return "EncodeError" if what == "argument" else "RemoteFault", self.read(name)

    def post(self, name, change):
        self.write(name, change)

    def once(self, name, key):
        answers = self._turn(name).answers
        if key not in answers:
            answers[key] = self.write(name, ("append", key))
        return answers[key]

    def assign_leaf(self, name, index):
        self.write(name, ("set", *LEAVES[index][::2]))

    def take(self, name):
        self.write(name, ("set", "names", ["given", "taken"]))
        return ["given"]

    def read(self, name):
        folder = self._turn(name)
        return describe(folder.state), folder.origin

    def names(self, name):
        return self._turn(name).state.names

    def clock_moves(self, name):
        self._turn(name)
        return True

    def fail(self, name, change, how):
        folder = self._turn(name)
        if FAILURES[how] == "RemoteFault" and not folder.task_keys:
            folder.is_running = False
        return FAILURES[how], self.read(name)

    def send(self, name, receiver, change):
        self._turn(name)
        self.write(receiver, change)

    def send_refused(self, name, receiver):
        self._turn(name)
        self._turn(receiver).set_aside.append(name)

    def remind(self, name):
        self.write(name, ("append", "soon"))

    def plan(self, name, reminder):
        self._turn(name, revives=True).reminders.add(reminder)

    def unplan(self, name, reminder):
        self._turn(name).reminders.discard(reminder)

    def begin(self, name, task, change):
        self._turn(name, revives=True).tasks[task] = change

    def release(self, name):
        if tasks := self.folders[name].tasks:
            task = min(tasks)
            self.write(name, tasks.pop(task))
            self.write(name, ("append", f"{task} done"))

    def order(self, name, saga, change):
        folder = self._turn(name, revives=True)
        self.write(name, change)
        folder.sagas[saga] = describe(folder.state)

    def sign(self, name, saga):
        edits = self.write(name, ("tag", saga))
        if contents := self.folders[name].sagas.pop(saga, None):
            self.record(name, contents)
        return edits

    def record(self, name, contents=None):
        folder = self._turn(name)
        folder.is_stored = True
        folder.last_number += 1
        folder.entries[folder.last_number] = contents or describe(folder.state)
        return folder.last_number

    def record_and_write(self, name, change, bounds):
        self.record(name)
        self.write(name, change)
        return self.page(name, bounds)

    def page(self, name, bounds):
        return self._start(name).last_number, self.browse(name, bounds)

    def browse(self, name, bounds):
        after, before = bounds.get("after", 0), bounds.get("before", inf)
        entries = [
            e for e in self.folders[name].entries.items() if after < e[0] < before
        ]
        limit = bounds["limit"]
        return entries[:limit] if "after" in bounds else entries[-limit:]

    def trim(self, name, before):
        folder = self._turn(name)
        folder.entries = {n: e for n, e in folder.entries.items() if n >= before}

    def erase_and_record(self, name):
        self.erase(name)
        self.record(name)
        return self.page(name, {"limit": 5})

    def erase(self, name):
        folder = self._turn(name)
        self._reset(name)
        folder.is_stored, folder.is_unsaved, folder.is_deleted = False, False, True
        folder.reminders, folder.tasks = set(), {}
        folder.set_aside = [sender for sender in folder.set_aside if sender != name]
        folder.entries, folder.last_number, folder.sagas = {}, 0, {}

    def erase_and_post(self, name, change):
        self.erase(name)
        self.write(name, change)

    def erase_from_outside(self, name):
        had_state = self.folders[name].is_stored
        self.erase(name)
        self.folders[name].is_running, self.folders[name].answers = False, {}
        self.folders[name].set_aside = []
        return had_state, self.read(name)

    def watch(self, name):
        self._start(name)

    def find(self, name):
        folders = {key: self.folders[name[0], key] for key in KEYS}
        return {key: describe(f.state) for key, f in folders.items() if f.is_stored}

    def restart(self, _):
        for name, folder in self.folders.items():
            folder.is_running = False
            if folder.task_keys:
                self._turn(name, revives=True)


class Player:
    """Plays a program in one place.

    Args:
        place: Its name, for messages.
        open_node: Takes `entities=`, and returns the context manager of a node.
        query: Returns the rows of a statement, in which `{}` is the tables' prefix.
    """

    def __init__(self, place, open_node, query):
        self.place, self.open_node, self.query = place, open_node, query
        self.model = Model()
        self.released = set()
        self.origins = {}
        self.story = []
        self.types = None

    async def play(self, steps):
        """Return what the model leaves open, after each step; or raise a `Difference`."""
        history = []
        try:
            async with AsyncExitStack() as self.stack:
                await self._open()
                for step in steps:
                    self.story.append(f"{len(self.story)}: {step!a:.200}")
                    await self._step(*step)
                    history.append({"rows": self._states(), "types": self.types})
        except* Difference as group:
            while isinstance(group, ExceptionGroup):
                group = group.exceptions[0]
            raise group from None
        finally:
            STARTERS[:] = ["inbox"]
        return history

    async def _open(self):
        entities = [partial(cls, self.released) for cls in KINDS.values()]
        self.node = await self.stack.enter_async_context(
            self.open_node(entities=entities)
        )
        self.watchers = {}

    async def _step(self, verb, name, *args):
        tasks = sorted(self.model.folders[name].tasks)
        expected = getattr(self.model, verb)(name, *args)
        if verb == "release":
            self.released.update(tasks[:1])
            answer = None
        else:
            answer = await self._act(verb, name, *deepcopy(args))
        self._expect("the answer", answer, expected)
        spoil(answer)
        await self._settle()
        self._expect("the store", self._rows(), self.model.rows())
        if verb == "fail":  # a handler that changes the constant has failed for that
            STARTERS[0] = STARTERS[0].rstrip("!")
        self._expect("the module's constant", STARTERS, ["inbox"])
        for watched, watcher in self.watchers.items():
            await self._follow(watched, watcher)

    async def _act(self, verb, name, *args):
        cls = KINDS[name[0]]
        ref = self.node.entity(cls, name[1])
        match verb:
            case "read":
                contents, origin = await ref.call(cls.read)
                return contents, self._origin(name, origin)
            case "unsendable":
                huge = [cls.write, ("set", "number", 10**40)]
                answer = await self._fail(
                    name, *(huge if "argument" in args else [cls.huge])
                )
            case "post":
                answer = await ref.post(cls.write, *args)
            case "once":
                answer = await ref.idempotent(*args).call(cls.write, ("append", *args))
            case "assign_leaf":
                answer = await ref.call(cls.assign_leaf, *args)
                # A plain one may restart at any time (see `program`), and each check of a
                # saga's condition restores the state.
                if name[0] != "plain" and not self.model.folders[name].sagas:
                    self.types = await ref.call(cls.types)
            case "sign":
                answer = await ref.call(cls.write, ("tag", *args))
            case "take":
                await ref.call(cls.take, answer := ["given"])
            case "fail":
                answer = await self._fail(name, cls.fail, *args)
            case "send":
                answer = await ref.call(cls.send, *args[0], args[1])
            case "send_refused":
                answer = await ref.call(cls.send, *args[0], None)
            case "remind":
                answer = await ref.call(cls.plan, "soon", 0.001)
            case "plan":
                answer = await ref.call(cls.plan, *args, DAY)
            case "watch":
                updates = await self.stack.enter_async_context(
                    ref.subscribe(cls.changes)
                )
                self.watchers[name] = [updates, (await anext(updates)).value]
                answer = None
            case "erase_from_outside":
                answer = (
                    await self.node.erase(cls, name[1]),
                    await self._act("read", name),
                )
            case "browse":
                answer = describe_page(await ref.read(cls.history, **args[0]))
            case "find":
                page = await self.node.find(cls, order="text")
                answer = {found.key: describe(found.state) for found in page.items}
            case "restart":
                await self.stack.aclose()
                await self._open()
                for other, folder in self.model.folders.items():
                    if folder.task_keys:  # it starts by itself; this waits for that
                        await self._act("names", other)
                answer = None
            case _:
                answer = await ref.call(getattr(cls, verb), *args)
        spoil(args)
        return answer

    async def _fail(self, name, handler, *args):
        """Return the error of a call, and what it has left; the read awaits a restart."""
        try:
            outcome = await self.node.entity(KINDS[name[0]], name[1]).call(
                handler, *args
            )
        except ClusterError as error:
            outcome = type(error).__name__
        return outcome, await self._act("read", name)

    def _origin(self, name, origin):
        """Return the model's number for a random default, as of its first sight."""
        if origin is None:
            return None
        number = self.model.folders[name].origin
        if origin not in self.origins and number in self.origins.values():
            return f"another default: {origin}"
        return self.origins.setdefault(origin, number)

    async def _settle(self):
        """Wait for the posts, reminders and tasks that are due."""
        steps = self.model.rows()["steps"]

        def is_quiet():
            rows = self._rows()
            return (
                all(due == SET_ASIDE for *_, due in rows["posts"])
                and all(name != "soon" for *_, name in rows["reminders"])
                and all(name not in self.released for *_, name in rows["tasks"])
                and rows["steps"] == steps
            )

        with trio.move_on_after(30):  # then the rows tell what is left
            await until(is_quiet)

    async def _follow(self, name, watcher):
        expected = self.model.view(name)
        with trio.move_on_after(30):
            while list(watcher[1]) != expected:
                watcher[1] = (await anext(watcher[0])).value
        self._expect(f"the watcher of {name}", list(watcher[1]), expected)

    def _rows(self):
        statements = {
            "states": "select kind, key from {}state where value is not null",
            "reminders": "select kind, key, name from {}reminder where every <> -1",
            "tasks": "select kind, key, task_key from {}task",
            "steps": "select kind, key, ltrim(id, 's0123456789') from {}answer "
            "where id >= 's' and id < 't'",
            "posts": "select kind, key, due from {}post",
            "entries": "select kind, key, number from {}entity_log",
        }
        return {
            what: sorted(row for row in self.query(sql) if row[0] in KINDS)
            for what, sql in statements.items()
        }

    def _states(self):
        """Return the stored values, byte for byte but for their random defaults."""
        states = {}
        for kind, key, value in self.query("select kind, key, value from {}state"):
            if kind in KINDS and value is not None:
                origin = json.loads(value)["state"].get("origin", "no origin")
                states[kind, key] = value.replace(origin.encode(), b"random")
        return states

    def _expect(self, what, found, expected):
        if found != expected:
            story = "\n".join(self.story)
            raise Difference(
                f"{self.place}: {what} differs from the model\n"
                f"{contrast(found, expected)}\nafter these steps:\n{story}"
            )


def contrast(found, expected, path=""):
    """Return the first part in which two values differ."""
    if type(found) is type(expected) is tuple:
        found, expected = dict(enumerate(found)), dict(enumerate(expected))
    if type(found) is type(expected) is dict and found.keys() == expected.keys():
        key = next(key for key in found if found[key] != expected[key])
        return contrast(found[key], expected[key], f"{path}[{key!r}]")
    return f"{path} is {found!a:.1000}, not {expected!a:.1000}"


def in_simulator(steps, seed=0):
    history = []

    async def main(sim):
        @asynccontextmanager
        async def open_node(**options):
            yield await sim.start("a", store="app.db", **options)
            await sim.stop("a")

        def query(sql):
            return sim.store("app.db").execute(sql.format("ck_"))

        history.extend(await Player("simulator", open_node, query).play(steps))

    simulate(main, seed=seed)
    return history


def mended(steps):
    """Return the steps for a real node, which does not look for changed constants.

    The simulator has had to refuse those turns, so here they fail for another reason.
    """
    return [
        (*step[:3], "misfit") if step[0] == "fail" and "share" in step[3] else step
        for step in steps
    ]


def on_sqlite(steps, path):
    @cache
    def connection():
        """Connect at the first query, when the node has created the file."""
        return stack.enter_context(closing(sqlite3.connect(path, timeout=30)))

    def query(sql):
        return connection().execute(sql.format("ck_")).fetchall()

    with ExitStack() as stack:
        return trio.run(
            Player("SQLite", partial(node_with, path), query).play, mended(steps)
        )


def on_postgres(steps, server):
    url = server.fresh_url()
    with server.connect() as connection:

        def query(sql):
            return connection.execute(sql.format(url.split("prefix=")[1])).fetchall()

        return trio.run(
            Player("PostgreSQL", partial(node_with, url), query).play, mended(steps)
        )


def compare(steps, simulated, real):
    """Raise a `Difference` unless two places are the same after each step."""
    for number, (ours, theirs) in enumerate(zip(simulated, real, strict=True)):
        if ours != theirs:
            raise Difference(
                f"the real node differs from the simulator after step {number}, "
                f"{steps[number]!a:.200}\n{contrast(theirs, ours)}"
            )
