"""Lines about an outage stand between its `store_down` and its `store_up`, and count all."""

import logging
from collections import Counter
from contextlib import suppress
from random import Random

import trio

from clusterkit import DurableEntity, Entity, TaskRun, call, saga
from clusterkit.errors import ClusterError
from clusterkit.runtime.throttled_log import SILENCE, ThrottledLog
from clusterkit.testing import simulated

LOG = ThrottledLog.log


class Till(DurableEntity[int], kind="outage_till"):
    @call
    def add(self) -> None:
        self.state += 1

    @saga(public=True)
    async def count(self, run: TaskRun) -> None:
        for n in range(20):
            await run.step(f"step{n}", int)
            await run.sleep(f"pause{n}", 3)


class Note(Entity, kind="outage_note"):
    def dump(self):
        return 1

    def load(self, value):
        pass

    @call
    def add(self) -> None:
        pass


@simulated(seeds=range(2))
async def test_no_line_says_that_the_store_is_down_after_store_up(
    sim, caplog, monkeypatch
):
    def counted(self, logger, level, event, *args, **kwargs):
        happened[event] += 1
        LOG(self, logger, level, event, *args, **kwargs)

    async def use(ref, method):
        while sim.now < end:
            with suppress(ClusterError):
                await ref.call(method)
            await trio.sleep(rng.uniform(0, 4))

    happened, rng = Counter(), Random(sim.seed)
    monkeypatch.setattr(ThrottledLog, "log", counted)
    caplog.clear()
    caplog.set_level(logging.INFO, "clusterkit")
    node = await sim.start("host", entities=[Till, Note], store="db")
    end = sim.now + 90
    async with trio.open_nursery() as nursery:
        for key in "abc":
            await node.entity(Till, key).post(Till.count)
            nursery.start_soon(use, node.entity(Till, key), Till.add)
        for key in "abc":
            nursery.start_soon(use, node.entity(Note, key), Note.add)
        for _ in range(3):
            sim.store("db").down()
            await trio.sleep(rng.uniform(5, 25))
            sim.store("db").up()
            await trio.sleep(rng.uniform(2, 12))
    await trio.sleep(2 * SILENCE)
    is_down, told = False, Counter()
    for line in caplog.records:
        if line.event in {"store_down", "store_up"}:
            is_down = line.event == "store_down"
        assert is_down or "not available" not in line.getMessage()
        told[line.event] += 1 + line.fields.get("more", 0)
    assert not is_down
    assert happened
    assert {event: told[event] for event in happened} == happened


@simulated(seeds=[0])
async def test_a_late_line_has_its_age(sim, caplog):
    caplog.clear()
    log = (await sim.start("host"))._runtime.throttled_log.log
    for _ in range(3):
        log(logging.getLogger("clusterkit"), logging.WARNING, "full", (), {})
        await trio.sleep(2)
    await trio.sleep(SILENCE)
    lines = [line.fields for line in caplog.records if line.event == "full"]
    assert lines == [{}, {"more": 1, "ago": SILENCE - 2}]
