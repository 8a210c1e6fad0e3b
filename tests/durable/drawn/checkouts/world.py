"""Plays a plan in the simulator: posts its orders, runs its callers, and causes its faults."""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import NamedTuple
from unittest.mock import patch

import trio

from clusterkit import Rejected, create_client
from clusterkit.errors import ClusterError
from clusterkit.sagas.steps import simulated_restarts
from clusterkit.testing import simulate
from tests.promises import OVERTIME

from .entities import classes_of

STORE = "checkouts.db"

SILENCE = 150 + OVERTIME
"""Seconds without an entry after which a plan hangs."""

MAX_ENTRIES = 10_000
"""A plan with more goes round in circles."""

MAX_DEPLOYS = 8
"""Each rollback or new deploy frees a saga, so a plan needs fewer."""

TROUBLE_LOGS = ("task_stuck", "step_held", "task_diverged", "actor_crashed")

UNFINISHED = (
    "ck_task",
    "ck_post where kind != 'payroll'",  # a post that meets a running task is set aside
    "ck_reminder where kind = 'meter'",
)


class Entry(NamedTuple):
    at: int
    """Its position in the journal."""
    time: float
    event: str
    name: str
    value: object
    host: str
    id: str
    """The `message_id` of a try."""

    def __str__(self):
        value = "" if self.value is None else self.value
        return f"{self.time:8.3f} {self.host:2} {self.event} {self.name} {value} {self.id[-6:]}"


def play(plan):
    """Play a plan; return its world, for the laws."""
    world = CheckoutWorld(plan)
    restarts = simulated_restarts.MAX_RESTARTS * plan.restarts
    logger = logging.getLogger("clusterkit")
    with (
        patch.object(simulated_restarts, "MAX_RESTARTS", restarts),
        patch.multiple(logger, handlers=[world], propagate=False),
    ):
        simulate(world.run, seed=plan.seed, limit=20_000)
    return world


class CheckoutWorld(logging.Handler):
    """One play of a plan. It also reads the log.

    Attributes:
        leftovers: The work that has not ended.
        wallets: By order, the tags that its wallet has been credited with.
    """

    def __init__(self, plan):
        super().__init__()
        self.plan, self.journal, self.leftovers, self.wallets = plan, [], [], {}
        self._releases = {
            is_renamed: classes_of(self, is_renamed=is_renamed)
            for is_renamed in (False, True)
        }
        self._deployed = self._releases[False]
        self._triggers = {fault: trio.Event() for fault in plan.faults}
        self._one_fault, self._errands = trio.Lock(), 0

    def note(self, event, name="", value=None, host="", id_=""):
        at = len(self.journal)
        self.journal.append(Entry(at, self.sim.now, event, name, value, host, id_))
        for fault, trigger in self._triggers.items():
            if (fault.event, fault.name) == (event, name):
                trigger.set()

    def entries(self, event, name=None):
        return [e for e in self.journal if e.event == event and name in (None, e.name)]

    def emit(self, record):
        if (event := getattr(record, "event", None)) in TROUBLE_LOGS:
            self.note("log", event, record.getMessage())

    async def run(self, sim):
        self.sim, self._store = sim, sim.store(STORE)
        for number in range(self.plan.hosts):
            await self._start(f"h{number}")
        if self.plan.hosts > 1:
            await sim.converged()
            await trio.sleep(1)  # an entity may move until the hosts know each other
        self._store.latency(self.plan.latency, spread=self.plan.latency)
        addresses = [node.address for node in sim.nodes.values()]
        options = {"cookie": "simulated", "platform": sim.platform("web")}
        async with create_client("web", nodes=addresses, **options) as self._client:
            await self._play()

    async def _play(self):
        classes = self._deployed
        await self._call(classes.Meter, "m", classes.Meter.switch_on)
        async with trio.open_nursery() as nursery:
            for order in self.plan.orders:
                task = getattr(classes.Checkout, "undoing" if order.undoes else "plain")
                await self._client.entity(classes.Checkout, order.key).post(task)
            for caller in self.plan.callers:
                nursery.start_soon(self._ask_for_slip, caller)
            for fault in self._triggers:
                nursery.start_soon(self._cause, fault)
            await self._settle()
            nursery.cancel_scope.cancel()
        self.leftovers = self._unfinished()
        for order in () if self.leftovers else self.plan.orders:
            wallet = classes.Wallet
            self.wallets[order.key] = await self._call(wallet, order.key, wallet.tags)

    async def _start(self, host):
        seeds = [node.address for node in self.sim.nodes.values()]
        entities = [*self._deployed.all]
        await self.sim.start(host, seeds=seeds, entities=entities, store=STORE)

    async def _call(self, cls, key, handler):
        """Call until a host answers."""
        while True:
            with suppress(ClusterError):
                return await self._client.entity(cls, key).call(handler)
            await trio.sleep(0.5)

    def _unfinished(self):
        rows = [
            (table, *row)
            for table in UNFINISHED
            for row in self._store.execute(f"select kind, key from {table}")
        ]
        answered = {entry.name for entry in self.entries("result")}
        return rows + [c.name for c in self.plan.callers if c.name not in answered]

    async def _settle(self):
        while self._errands or self._unfinished():
            silence = self.sim.now - self.journal[-1].time if self.journal else 0
            if silence > SILENCE or len(self.journal) > MAX_ENTRIES:
                return
            await trio.sleep(1)
            await self._look_as_operator()

    async def _look_as_operator(self):
        """Cancel an order that is rightly held, and free those that a renaming has stopped."""
        for order in self.plan.orders:
            last = order.parts[-1]
            is_held = last.variant == "keeps" and any(
                f"step={last.name} " in log.value
                for log in self.entries("log", "step_held")
            )
            if is_held and not self.entries("cancel", order.key):
                await self._cancel(order.key)
        deploys, stops = self.entries("deployed"), self.entries("log", "task_stuck")
        if self._errands or not (stops and 0 < len(deploys) < MAX_DEPLOYS):
            return
        # A saga that has stored a step under its new name is stuck after the rollback.
        if stops[-1].at > deploys[-1].at and self.sim.now > deploys[-1].time + 10:
            await self._deploy(not self._deployed.is_renamed, 0.1)

    async def _ask_for_slip(self, caller):
        payroll = self._deployed.Payroll
        ref = self._client.entity(payroll, caller.payroll).within(SILENCE)
        ref = ref.idempotent(caller.name) if caller.has_key else ref
        await trio.sleep(caller.begins)
        try:
            key = await ref.post(payroll.slip, caller.name, caller.seconds)
            self.note("posted", caller.name)
            await trio.sleep(caller.pause)
            self.note("result", caller.name, await ref.result(payroll.slip, key=key))
        except (ClusterError, Rejected) as error:
            self.note("result", caller.name, type(error))

    async def _cause(self, fault):
        await self._triggers[fault].wait()
        self._errands += 1
        await trio.sleep(fault.delay)
        if fault.kind == "cancel":
            await self._cancel(fault.name[0])
        elif fault.kind == "deploy":
            await self._deploy(True, fault.seconds)
        else:
            host = self.entries(fault.event, fault.name)[0].host or "h0"
            await self._strike(fault.kind, host, fault.seconds)
        self._errands -= 1

    async def _cancel(self, key):
        checkout = self._deployed.Checkout
        self.note("cancel", key)
        await self._call(checkout, key, checkout.cancel)
        self.note("cancelled", key)

    async def _deploy(self, is_renamed, seconds):
        self._deployed = self._releases[is_renamed]
        for number in range(self.plan.hosts):
            await self._strike("stop", f"h{number}", seconds)
        self.note("deployed", value="new names" if is_renamed else "old names")

    async def _strike(self, kind, host, seconds):
        async with self._one_fault:
            self.note("fault", kind, host=host)
            if kind in ("crash", "stop"):
                await getattr(self.sim, kind)(host)
                await trio.sleep(seconds)
                await self._start(host)
            else:
                if kind == "outage":
                    self._store.down()
                else:
                    self._store.lose_answers(0.5)
                await trio.sleep(seconds)
                self._store.heal()
            self.note("mended")
