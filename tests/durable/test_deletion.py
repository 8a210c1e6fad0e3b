"""Looking creates nothing, and `self.delete()` erases."""

from __future__ import annotations

from dataclasses import dataclass, field
from uuid import UUID, uuid4

import pytest
import trio

from clusterkit import DurableEntity, Rejected, call, create_cluster, feed, task
from clusterkit.testing import simulated
from tests.promises import Promise
from tests.waiting import eventually, until

once = simulated(seeds=[0])
STORE = "app.db"
TABLES = (
    "state where kind = 'member' and value is not null",
    "reminder",
    "post",
    "task",
)


@dataclass
class Profile:
    token: UUID = field(default_factory=uuid4)
    notes: list[str] = field(default_factory=list)


def member_with(*in_init, seen=None):
    class Member(DurableEntity[Profile], kind="member"):
        idle = 5

        async def init(self):
            if "state" in in_init:
                self.state.notes.append("init")
            if "reminder" in in_init:
                await self.remind("r", every=1000)
            if "post" in in_init:
                await self.node.entity(Member, "other").post(Member.refuse)
            if "task" in in_init and not self.job.running:
                await self.job.start()
            if "ticker" in in_init:
                await self.tick.start()

        async def handle_reminder(self, reminder):
            self.state.notes.append("reminded")

        @task(durable=True)
        async def job(self, run):
            await trio.sleep(1000)

        @task
        async def tick(self, run):
            seen.append("tick")

        @feed
        def notes(self):
            return self.state.notes

        @call
        def token(self):
            return self.state.token

        @call
        def note(self, text):
            self.state.notes.append(text)
            return self.state.notes

        @call
        async def unsubscribe(self):
            await self.cancel_reminder("newsletter")

        @call
        def refuse(self):
            raise Rejected("no")

        @call
        def fail_once(self, text):
            if text not in seen:
                seen.append(text)
                raise ConnectionError
            self.state.notes.append(text)

        @call
        async def send(self, handler, *args):
            await self.ref.post(getattr(Member, handler), *args)

        @call
        async def erase(self, farewell=None, *, undo=False):
            if farewell:
                await self.ref.post(Member.note, farewell)
            self.delete()
            if undo:
                raise Rejected("no")

    return Member


def rows(sim):
    store = sim.store(STORE)
    return [len(store.execute(f"select 1 from ck_{table}")) for table in TABLES]


async def look(member, cls):
    async with member.subscribe(cls.notes) as updates:
        await anext(aiter(updates))
        await trio.sleep(1)


EFFECTS = ("default", "state", "reminder", "post", "task")


@pytest.mark.parametrize("effect", EFFECTS)
@once
async def test_a_watcher_creates_no_row_and_a_call_does(sim, effect):
    cls = member_with(effect, "ticker", seen=(seen := []))
    member = await sim.entity(cls, store=STORE)
    await look(member, cls)
    assert not sim.store(STORE).execute("select 1 from ck_state where kind = 'member'")
    assert (rows(sim), seen) == ([0, 0, 0, 0], ["tick"])
    token = await member.call(cls.token)
    assert rows(sim)[1:] == [effect == one for one in ("reminder", "post", "task")]
    await sim.crash("member")
    assert await (await sim.entity(cls, store=STORE)).call(cls.token) == token


@pytest.mark.parametrize("by", ["handler", "store"])
@pytest.mark.parametrize("effect", EFFECTS[:3] + EFFECTS[4:])
@once
async def test_no_read_revives_a_deleted_key_and_a_change_does(sim, effect, by):
    cls = member_with(effect)
    member = await sim.entity(cls, "ann", store=STORE)
    node = sim.nodes["member"]
    await member.call(cls.note, "a")
    await (
        member.call(cls.erase)
        if by == "handler"
        else node.store.delete("member", "ann")
    )
    for n in range(3):  # in the same run, and in later ones
        await member.call(cls.token)
        await member.idempotent(f"read-{n}").call(cls.token)
        await member.post(cls.token)
        await member.call(cls.unsubscribe)
        with pytest.raises(Rejected):
            await member.call(cls.refuse)
        await look(member, cls)
        assert rows(sim) == [0, 0, 0, 0]
        await eventually(lambda: not node._runtime.registry.get("member/ann"), 60)
    notes = await member.call(cls.note, "b")
    assert notes == (["init", "b"] if effect == "state" else ["b"])
    assert rows(sim) == [1, effect == "reminder", 0, effect == "task"]
    await sim.crash("member")


@once
async def test_a_key_that_has_only_answers_is_not_taken_for_deleted(sim):
    member = await sim.entity(plain := counter_with(reminds=False), store=STORE)
    await member.idempotent("x").call(plain.get)
    await sim.stop("counter")
    member = await sim.entity(reminding := counter_with(reminds=True), store=STORE)
    await member.call(reminding.get)
    assert sim.store(STORE).execute("select name from ck_reminder") == [("r",)]


def counter_with(*, reminds):
    class Counter(DurableEntity[int], kind="counter"):
        async def init(self):
            if reminds:
                await self.remind("r", after=1000)

        async def handle_reminder(self, reminder):
            self.state += 1

        @call
        def get(self):
            return self.state

    return Counter


@once
async def test_watchers_get_a_snapshot_of_the_deleted_state(sim):
    cls = member_with()
    member = await sim.entity(cls)
    await member.call(cls.note, "a")
    async with member.subscribe(cls.notes) as updates:
        found = aiter(updates)
        assert (await anext(found)).value == ["a"]
        await member.call(cls.erase)
        with trio.fail_after(1):
            assert (await anext(found)).value == []


@Promise("post-once")
@pytest.mark.parametrize("latency", [0, 0.05])
@simulated(seeds=range(3))
async def test_own_posts_end_wherever_they_are_when_the_key_is_deleted(sim, latency):
    cls = member_with()
    member = await sim.entity(cls, store=STORE)
    sim.store(STORE).latency(latency, spread=latency)
    async with trio.open_nursery() as nursery:
        for n in range(20):  # some are read, some are stored, and some wait at the gate
            nursery.start_soon(member.call, cls.send, "note", f"own {n}")
            await trio.sleep(latency / 3)
        await trio.sleep(0.001)
        await member.call(cls.erase)
    await trio.sleep(5)
    assert rows(sim) == [0, 0, 0, 0]


@pytest.fixture(params=["sqlite", "postgres"])
def store(request, tmp_path):
    if request.param == "sqlite":
        return str(tmp_path / "app.db")
    return request.getfixturevalue("postgres_url")


@Promise("post-once")
async def test_a_deletion_removes_its_own_posts_and_no_others(store):
    cls = member_with(seen=(seen := []))
    options = {"port": 0, "cookie": "x", "entities": [cls], "store": store}
    async with create_cluster("a", **options) as node:
        ann, bob = (node.entity(cls, key) for key in ("ann", "bob"))

        async def posts_are(*expected):
            query = "select key, sender from ck_post where tries > 0 order by id"
            with trio.fail_after(30):
                while await node.store.database().read(query) != [*expected]:
                    await trio.lowlevel.checkpoint()

        for member in (ann, bob):
            await member.post(cls.refuse)
        await ann.call(cls.send, "refuse")
        refused = ("ann", "a"), ("bob", "a"), ("ann", "member/ann")
        await posts_are(*refused)
        with pytest.raises(Rejected):
            await ann.call(cls.erase, undo=True)
        await posts_are(*refused)

        await ann.call(cls.send, "erase", "farewell")  # a post deletes, and posts again
        await posts_are(("ann", "a"), ("bob", "a"))
        with trio.fail_after(30):
            while "farewell" not in await ann.call(cls.note, "again"):
                pass
    assert not seen


@Promise("post-once")
@once
async def test_posts_that_wait_for_another_try_end_only_if_they_are_its_own(sim):
    cls = member_with(seen=(seen := []))
    member = await sim.entity(cls, store=STORE)
    await member.call(cls.send, "fail_once", "own")
    await member.post(cls.fail_once, "other")
    await until(lambda: len(seen) == 2)
    await member.call(cls.erase)
    await trio.sleep(5)
    assert await member.call(cls.note, "end") == ["other", "end"]


@once
async def test_a_second_deletion_leaves_nothing_of_init(sim):
    class Eager(member_with("reminder", "task"), kind="member"):
        async def init(self):
            await super().init()
            await self.ref.post(Eager.note, "welcome")

    member = await sim.entity(Eager, store=STORE)
    for _ in range(2):
        await member.call(Eager.erase)
        await trio.sleep(3 * Eager.idle)
        assert rows(sim) == [0, 0, 0, 0]


@Promise("post-once")
@once
async def test_a_post_arrives_although_init_deletes_the_new_key(sim):
    class Tidy(member_with(), kind="member"):
        async def init(self):
            if not self.state.notes:
                self.delete()

    member = await sim.entity(Tidy, store=STORE)
    await member.post(Tidy.note, "a")
    await until(lambda: rows(sim) == [1, 0, 0, 0], 60)
