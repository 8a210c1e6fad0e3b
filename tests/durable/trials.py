"""Free trials whose keys are deleted and go stale, beside the work of a world.

They share its hosts and faults. They have their own kind, since a deletion would wipe the
journals that the world audits. A host outside of the cluster has their class without its
task. Each of its commits makes the cluster's activation stale.

| kind | meaning |
|---|---|
| `begins` | each acknowledged task begins and ends, unless its key is deleted |
| `deleted` | an acknowledged deletion leaves no task, step or alarm, and no step begins after it |
"""

from __future__ import annotations

from collections import Counter
from itertools import count

import trio

from clusterkit import DurableEntity, aio, call, task
from tests.promises import Stricter

from .audit import Violation
from .world import CLIENTS, STORE, insist

IN_FLIGHT = 1.0
"""Seconds for which a host trusts the store's answer that its entity is not stale."""

_TASKS = "select id, task_key from ck_task where kind = 'trial' and key = :key"
_ROWS = f"""{_TASKS} union all select cast(substr(id, 2) as integer), id from ck_answer
where kind = 'trial' and key = :key and id >= 's' and id < 't' union all
select cast(name as integer), kind from ck_reminder where kind = 'trial/tasks' and key = :key"""


def trial_classes(trials, *, on_asyncio):
    """Return the class without the task, and the one with it."""
    base = aio.DurableEntity if on_asyncio else DurableEntity

    class Old(base[list[int]], kind="trial"):
        idle = 3.0

        @call
        async def do(self, number, verbs, seconds):
            """Ignore a repeat, and a request that arrives after its repeat was answered."""
            if number not in trials.unanswered or number in self.state:
                return
            if "delete" in verbs:
                self.delete()
            if verbs != "delete":
                self.state.append(number)
            if "start" in verbs:
                await self.trial[str(number)].start(number, seconds)

    class New(Old, kind="trial"):
        @task(durable=True, attempts=100)
        async def trial(self, run, number, seconds):
            await run.step("greet", self.note, number, "greet")
            await run.sleep("trial", seconds)
            await run.step("charge", self.note, number, "charge")

        async def note(self, number, step) -> None:
            trials.steps[number, step] = trials.world.sim.now

    return Old, New


class Trials:
    """One customer for each of the schedule's `trials`, who makes one request at a time.

    Attributes:
        entities: The classes for the hosts of the world.
        unanswered: The numbers of the open requests.
        steps: By the number of a task and the name, when a step has last begun.
    """

    def __init__(self, world):
        self.world, self._numbers = world, count()
        self._old, new = trial_classes(self, on_asyncio=world.schedule.on_asyncio)
        self.entities = [new] if world.schedule.trials else []
        self.unanswered, self.steps = set(), {}
        self._keys, self._deleted_at = {}, {}  # by the number of a task
        self._violations, self._counts = [], Counter()

    async def play_faults(self):
        """Play the faults of the world, while the customers make requests."""
        world = self.world
        async with trio.open_nursery() as nursery:
            if self.entities:
                old = await world.sim.start("old", store=STORE, entities=[self._old])
                for n in range(world.schedule.trials):
                    nursery.start_soon(self._customer, old, f"t{n}")
            await world.play_faults()

    async def _customer(self, old, key):
        world, rng = self.world, self.world.sim.generator(f"trial {key}")
        clients = [world.clients[name] for name in CLIENTS]

        async def request(nodes, verbs):
            if not world.is_over:
                seconds = rng.choice([0, 5, 20])
                number = await self._request(rng.choice(nodes), key, verbs, seconds)
                # Mostly it waits, or the next deletion would excuse a task that is stuck.
                is_patient = "start" in verbs and rng.random() < 0.8
                while is_patient and not (
                    world.is_over or (number, "greet") in self.steps
                ):
                    await trio.sleep(0.5)
                await trio.sleep(rng.choice([0, 1, 1, 6]))

        while not world.is_over:
            await request(clients, rng.choice(["start", "start", "delete start"]))
            if rng.random() < 0.6:
                await request([old], "touch")
            if rng.random() < 0.7:
                await request(
                    *rng.choice([([*clients, old], "delete")] * 4 + [([old], "erase")])
                )

    async def _request(self, node, key, verbs, seconds):
        self.unanswered.add(number := next(self._numbers))
        if verbs == "erase":
            await insist(node.store.delete, "trial", key)
        else:
            await insist(
                node.entity(self._old, key).call, self._old.do, number, verbs, seconds
            )
        self.unanswered.remove(number)
        self.world.tell(f"{verbs} {number} at {key} through {node.name} is answered")
        if verbs.startswith(("delete", "erase")):
            self._note_deletion(key, number)
        if "start" in verbs:
            self._keys[number] = key
        self._counts["stale"] += verbs == "touch"
        return number

    def _note_deletion(self, key, number):
        rows = self.world.store.execute(_ROWS, key=key)
        own = {id_ for id_, name in rows if name == str(number)}
        if left := [row for row in rows if row[0] not in own]:
            self._fail("deleted", key, f"deletion {number} has left {left}")
        for earlier in (n for n, its_key in self._keys.items() if its_key == key):
            self._deleted_at.setdefault(earlier, self.world.sim.now)
        self._counts["deletions"] += 1

    def _fail(self, promise, key, text):
        self._violations.append(Violation(promise, key, text))

    def add_to(self, audit):
        """Add the broken promises and the counts to the audit of the world; return that."""
        for number, key in self._keys.items():
            deleted = self._deleted_at.get(number)
            for step in "greet", "charge":
                began = self.steps.get((number, step))
                if not deleted and not began:
                    self._fail("begins", key, f"{step} of {number} has not begun")
                elif deleted and began and began > deleted + IN_FLIGHT:
                    text = f"{step} of {number} began at {began:.2f}"
                    self._fail(Stricter("deleted"), key, text)
        audit.violations += self._violations
        audit.counts += self._counts + Counter(trials=len(self._keys))
        return audit
