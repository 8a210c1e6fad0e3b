"""Queues whose entities cannot start, or whose sagas are stuck after a bad deploy."""

import pytest
import trio

from clusterkit import DurableEntity, Limit, saga
from clusterkit.cli.output.tables import Style
from clusterkit.cli.output.tasks import tasks_text
from clusterkit.durable import start_errors
from clusterkit.sagas.limits.step_slot import NOTE_AFTER
from tests.durable.inspection.batches import tasks
from tests.durable.inspection.listing import shown, start, typed
from tests.durable.limits.jobs import ONE
from tests.durable.tasks.sagas import STORE, once
from tests.promises import Promise


class Mails:
    """Each mail has an entity, whose `init` raises if it is `broken`."""

    def __init__(self, sim, limit=ONE):
        self.sim, self.limit, self.node = sim, limit, None
        self.sent, self.broken, self.buggy, self.init_seconds = [], (), (), 0

    async def deploy(self, state=int, *, version=1, secret=False):
        mails = self

        class Mail(DurableEntity[state], kind="mail", version=version):
            __clusterkit_secret__ = secret
            idle = 4

            @staticmethod
            def migrate(old, _):
                return old

            async def init(self):
                await trio.sleep(mails.init_seconds)
                if self.key in mails.broken:
                    raise LookupError("no such customer")

            @saga(public=True)
            async def send(self, run) -> None:
                if self.key in mails.buggy:
                    raise NameError("misspelt")
                await run.step("deliver", self.deliver, limit=mails.limit)

            async def deliver(self) -> None:
                mails.sent.append(self.key)

        if self.node:
            await self.sim.stop("a")
        self.cls, self.node = Mail, await start(self.sim, "a", entities=[Mail])

    async def post(self, keys):
        for key in keys:
            await self.node.entity(self.cls, key).post(self.cls.send)
            await trio.sleep(0.1)

    async def park(self, keys, **release):
        """Pause the limit, and let the mails wait in the store in this order."""
        await self.deploy(**release)
        await self.node.pause_limit(self.limit)
        await self.post(keys)
        await trio.sleep(10)

    async def resume(self, seconds):
        await self.node.resume_limit(self.limit)
        await trio.sleep(seconds)

    async def start_errors(self):
        listed = (await typed(self.sim, "tasks list"))["tasks"]
        return {t["key"]: t["start_error"] for t in listed if "start_error" in t}


@pytest.mark.parametrize("error", ["LookupError", "DecodeError", "NewerState"])
@once
async def test_entities_that_cannot_start_pass_their_slots_on(sim, error):
    mails = Mails(sim)
    await mails.park("ab", version=2)
    if error == "LookupError":
        mails.broken = "ab"
    elif error == "DecodeError":
        await mails.deploy(list[int], version=2)
    else:
        await mails.deploy(version=1)
    await mails.resume(70)
    for key in "xyz":
        await mails.post(key)
        await trio.sleep(5)
        assert mails.sent.pop() == key
    assert (await mails.start_errors())["a"].startswith(error)
    mails.broken = ()
    await mails.deploy(version=2)
    await trio.sleep(35)
    assert sorted(mails.sent) == [*"ab"]


@Promise("unstartable-step-loses-place")
@Promise("limit-is-fair")
@pytest.mark.parametrize(
    ("is_store_down", "seconds", "order"),
    [(True, 10, "cadb"), (False, 3, "cadb"), (False, 26, "cadb"), (False, 31, "adbc")],
)
@once
async def test_only_a_long_outage_reorders_a_queue(sim, is_store_down, seconds, order):
    mails, store = Mails(sim), sim.store(STORE)
    await mails.park("cadb")
    mails.broken = "abcd"
    await mails.resume(0.5)
    if is_store_down:
        store.down()
    await trio.sleep(seconds)
    store.up()
    await trio.sleep(2)
    mails.broken = ()
    await trio.sleep(30)
    assert mails.sent == [*order]


@Promise("pause-stops-slots")
@pytest.mark.parametrize("limit", [ONE, ONE["acme"]], ids=["limit", "key"])
@once
async def test_paused_steps_keep_their_places_through_a_bad_deploy(sim, limit):
    mails = Mails(sim, limit)
    await mails.deploy()
    await mails.node.pause_limit(limit)
    await mails.post("ecafdb")
    await trio.sleep(NOTE_AFTER)
    mails.buggy = "eaf"
    await mails.deploy()
    await trio.sleep(1)
    listed = (await typed(sim, "tasks list"))["tasks"]
    assert [t["key"] for t in listed if t["state"] == "stuck"] == [*"aef"]
    await typed(sim, "tasks cancel --of mail/f")
    await trio.sleep(0.1)
    assert (await mails.node.limit_usage(limit)).waiting == 5
    mails.buggy = ()
    await mails.deploy()
    await trio.sleep(30)
    await mails.resume(5)
    assert mails.sent == [*"ecadb"]


@pytest.mark.parametrize("is_parked", [False, True])
@pytest.mark.parametrize(
    "limit", [ONE, Limit("rate", rate=(1, 1))], ids=["slots", "rate"]
)
@once
async def test_stuck_sagas_do_not_delay_a_resume(sim, limit, is_parked):
    """A parked saga meets its bug with its offer; any other already during the pause."""
    mails = Mails(sim, limit)
    await mails.park("")
    await mails.post("abcdefgh")
    await trio.sleep(10 if is_parked else NOTE_AFTER)
    mails.buggy = "abcdefgh"
    await mails.deploy()
    await mails.post("xy")
    await trio.sleep(5)
    await mails.resume(3)
    assert mails.sent == [*"xy"]


@once
async def test_slow_entities_start_together_after_a_resume(sim):
    mails = Mails(sim, Limit("all"))
    await mails.park(range(200))
    mails.init_seconds = 1
    await mails.resume(4)
    assert len(mails.sent) == 200


@pytest.mark.parametrize("secret", [False, True])
@once
async def test_tasks_shows_why_an_entity_cannot_start_until_it_has(sim, secret):
    mails = Mails(sim)
    await mails.park("ba", secret=secret)
    mails.broken = "b"
    await mails.resume(3)
    error = "LookupError" if secret else "LookupError: no such customer"
    assert await mails.start_errors() == {"b": error}
    assert f"mail/b: failed to start: {error}" in await shown(sim, "tasks list")
    groups = await tasks(mails.node, "groups") | {"list": None}
    assert f"mail/b failed to start: {error}" in tasks_text(groups, Style())
    await mails.node.pause_limit(ONE)
    mails.broken = ()
    await trio.sleep(3)
    assert (await mails.start_errors(), mails.sent) == ({}, [])


@once
async def test_a_host_shows_only_the_latest_errors_of_its_own_keys(sim, monkeypatch):
    monkeypatch.setattr(start_errors, "MAX_ENTITIES", 6)
    mails = Mails(sim, Limit("all"))
    await mails.park("abcdefgh")
    mails.broken = "abcdefgh"
    await mails.resume(3)
    assert len(await mails.start_errors()) == 6
    await start(sim, "b", entities=[mails.cls])
    await trio.sleep(5)
    owner = mails.node._runtime.router.owner
    assert {owner(f"mail/{key}") for key in await mails.start_errors()} == {"a"}
