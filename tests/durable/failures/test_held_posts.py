"""A bug or a dead host never sets a post aside, and a held post is never silent."""

import logging
from itertools import pairwise
from random import Random

import pytest
import trio

from clusterkit import DurableEntity, Middleware, call, task
from clusterkit.entities import failures
from clusterkit.errors import ClusterError, ConfigError, Rejected
from clusterkit.metrics import Metrics
from clusterkit.sagas.room import TaskRoom
from clusterkit.testing import simulated
from tests.durable.failures.releases import DAY, HOUR, Release
from tests.durable.inspection.listing import DB, shown, typed
from tests.entities.reminders.alarms import logged
from tests.operation.metrics.samples import total
from tests.promises import Promise

once = simulated(seeds=[0])


def bug():
    return LANE  # noqa: F821


def bad_data():
    raise KeyError("EUR")


def refusal():
    raise Rejected("no")


class Shop(Release):
    """A host whose post `bad` has a fate, until a test takes that away."""

    def __init__(self, sim, fate=None, **keywords):
        super().__init__(sim)
        self.fate, self.tries, shop = fate, [], self

        class Base(DurableEntity[list[str]], **keywords):
            @call
            async def put(self, item):
                if item == "bad":
                    shop.tries.append(sim.wall())
                    await shop.meet_fate()
                self.state.append(item)

            @call
            def items(self):
                return self.state

            @call
            async def send(self, items):
                for item in items:
                    await self.node.entity(Box, "to").post(Box.put, item)

            @task(durable=True, public=True)
            async def work(self, run) -> None:
                pass

        class Box(Base, kind="box"):
            pass

        self.cls, self.metrics = Box, Metrics()

    async def meet_fate(self):
        if self.fate == "dies":
            await self.kill()
        elif self.fate:
            self.fate()

    async def start(self, *middleware):
        middleware = [self.metrics, *middleware]
        await self.sim.start("a", entities=[self.cls], store=DB, middleware=middleware)

    async def open(self, *middleware):
        await self.start(*middleware)
        await self.box("from").call(self.cls.send, ["first", "bad", "last"])
        return self

    def count(self, least=0):
        query = "select count(*) from ck_post where tries >= :least"
        return self.sim.store(DB).execute(query, least=least)[0][0]

    def box(self, key="to"):
        return self.node.entity(self.cls, key)

    async def items(self):
        return await self.box().call(self.cls.items)

    async def failed(self):
        return (await typed(self.sim, "posts --failed"))["posts"]

    async def until_held(self):
        while not self.count(failures.HELD):
            await self.live(200, awake=3)
        [post] = await self.failed()
        return post


@Promise("stored-work-survives")
@Promise("post-once")
@pytest.mark.parametrize(
    ("fate", "keywords", "state", "items"),
    [
        (bug, {}, "retrying", ["first", "bad", "last"]),
        (bad_data, {}, "set_aside", ["first", "last"]),
        (bad_data, {"set_aside": False}, "retrying", ["first", "bad", "last"]),
        (refusal, {"set_aside": False}, "set_aside", ["first", "last"]),
    ],
)
@once
async def test_what_keeps_the_line(sim, fate, keywords, state, items):
    shop = await Shop(sim, fate, **keywords).open()
    await sim.skip(HOUR)
    assert [post["state"] for post in await shop.failed()] == [state]
    assert len(shop.tries) < 40
    shop.fate = None
    await sim.skip(600)
    assert await shop.items() == items


@Promise("stored-work-survives")
@once
async def test_a_bug_in_middleware_keeps_the_line(sim):
    class Broken(Middleware):
        def incoming(self, message):
            if message.event == "put":
                bug()

    shop = await Shop(sim).open(Broken())
    await sim.skip(HOUR)
    assert [(p["state"], p["tries"]) for p in await shop.failed()] == [("retrying", 0)]


def test_set_aside_takes_a_bool_and_adds_no_name():
    assert not hasattr(Shop(None, set_aside=False).cls, "set_aside")
    with pytest.raises(ConfigError, match=r"set_aside of .* must be True or False"):
        Shop(None, set_aside="no")


@Promise("host-killing-work-held")
@once
async def test_a_post_that_kills_is_held_loudly_until_a_command(sim, caplog):
    shop = await Shop(sim, "dies").open()
    post = await shop.until_held()
    deaths = len(shop.tries)
    assert deaths - failures.MAX_TRIES in (1, 2)  # the first tries are not counted
    assert (post["state"], post["tries"]) == ("held", failures.MAX_TRIES)
    assert post["error"].startswith("HostDied")
    await trio.sleep(3)
    assert (await shop.items(), len(shop.tries)) == (["first"], deaths)
    assert total(shop.metrics, "posts_held") == 1
    [line] = [r for r in caplog.records if getattr(r, "event", "") == "post_held"]
    assert (line.levelno, line.fields["error"]) == (logging.ERROR, post["error"])
    command = line.fields["remedy"].removeprefix("cluster-cli ")
    assert f"`{command}` resumes it" in await shown(sim, "posts")
    shop.fate = None
    await typed(sim, command)
    await trio.sleep(3)
    assert await shop.items() == ["first", "bad", "last"]
    assert total(shop.metrics, "posts_held") == 0


@Promise("host-killing-work-held")
@once
async def test_single_tries_grow_rare_and_end_with_an_operator(sim):
    shop = await Shop(sim, "dies").open()
    await shop.until_held()
    del shop.tries[:-1]
    await shop.live(90 * DAY)
    pauses = [later - earlier for earlier, later in pairwise(shop.tries)]
    assert 4 <= len(pauses) <= 9
    assert 1200 <= pauses[0] <= 2400 + 400
    [post] = await shop.failed()
    assert (post["state"], post["next_try"]) == ("held", None)
    await typed(sim, f"posts drop --id {post['id']}")
    await trio.sleep(3)
    assert (await shop.items(), shop.count()) == (["first", "last"], 0)


@Promise("host-killing-work-held")
@once
async def test_a_held_post_waits_for_a_suspect_and_then_outlasts_a_rollback(
    sim, monkeypatch, caplog
):
    shop = await Shop(sim, "dies").open()
    await shop.until_held()
    shop.fate = None
    with monkeypatch.context() as patch:
        patch.setattr(TaskRoom, "has_suspect_at_risk", True)
        await sim.skip(3 * HOUR)
    assert (await shop.items(), len(logged(caplog, "post_held"))) == (["first"], 1)
    await sim.skip(failures.FIRST_HOLD + 1)
    assert await shop.items() == ["first", "bad", "last"]


@once
async def test_a_failing_post_is_dropped_by_its_id_after_15_minutes(sim):
    shop = await Shop(sim, bug).open()
    await sim.skip(800)
    [post] = await shop.failed()
    with pytest.raises(ClusterError, match="15 minutes old"):
        await typed(sim, f"posts drop --id {post['id']}")
    await sim.skip(101)
    assert (await typed(sim, "posts drop --all"))["posts"] == []
    await typed(sim, f"posts drop --id {post['id']}")
    await trio.sleep(3)
    assert (await shop.items(), shop.count()) == (["first", "last"], 0)


@Promise("child-starts-once")
@once
async def test_who_waits_for_the_task_of_a_dropped_post_gets_an_error(sim):
    class Broken(Middleware):
        def incoming(self, message):
            if message.event == "work":
                bug()

    shop = Shop(sim)
    await shop.start(Broken())
    await shop.box().post(shop.cls.work)
    await sim.skip(1000)
    [post] = await shop.failed()
    await typed(sim, f"posts drop --id {post['id']}")
    with pytest.raises(ClusterError, match="an operator has dropped it"):
        await shop.box().result(shop.cls.work)


@Promise("stored-work-survives")
@pytest.mark.parametrize("seed", range(20))
def test_only_errors_and_refusals_end_a_post(seed):
    rng, tries = Random(seed), 0
    for _ in range(200):
        if failures.has_killed(tries):
            tries, pause = failures.hold_post(tries, rng)
            assert pause >= failures.FIRST_HOLD / 2
            assert not failures.has_killed(tries)
        elif rng.random() < 0.8:
            tries, _ = failures.before_post(tries, rng)
        else:
            cause = rng.choice([failures.Cause.BUG, failures.Cause.FAILED])
            keeps_line = cause is failures.Cause.FAILED
            tries, pause = failures.after_post(
                cause, tries, 9, rng, errors=tries, keeps_line=keeps_line
            )
            assert pause <= failures.LONGEST_PAUSE
            assert tries < failures.MAX_TRIES
        assert tries != failures.DROPPED


@Promise("stored-work-survives")
@once
async def test_deaths_use_up_none_of_the_errors_of_a_post(sim):
    shop, errors = Shop(sim, "dies"), []
    await shop.open()
    while not shop.count(5):
        await shop.live(3, awake=3)
    shop.fate = lambda: errors.append(sim.wall()) or bad_data()
    await shop.live(3, awake=3)
    await sim.skip(HOUR)
    assert [post["state"] for post in await shop.failed()] == ["set_aside"]
    assert len(errors) == failures.MAX_TRIES
