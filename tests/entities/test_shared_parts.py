"""A typed state shares no mutable object, and keeps those that the entity itself holds.

The product reads reference counts, which differ between versions of Python.
"""

import asyncio  # noqa: TID251 - entities of both fronts
import logging
import sys
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field
from functools import cache
from itertools import product
from types import SimpleNamespace

import pytest
import trio

import clusterkit
from clusterkit import Rejected, aio, call, stream, task
from clusterkit.entities import references
from clusterkit.errors import RemoteFault
from clusterkit.testing import simulated
from clusterkit.values.rows.row import EntityState
from tests.fronts.aio.running import HERE

once = simulated(seeds=[0])


@dataclass
class DeskJob:
    name: str
    count: int = 0


@dataclass(frozen=True)
class DeskPlan:
    extras: list[str] = field(default_factory=list)


@dataclass
class DeskState:
    current: DeskJob | None = None
    jobs: list[DeskJob] = field(default_factory=list)
    tags: list[str] = field(default_factory=list)
    plan: DeskPlan = field(default_factory=DeskPlan)


TAGS, FREE, LOADED = ["new"], DeskPlan(["new"]), {}
SOURCES = ["constant", "cached", "loaded", "frozen"]
ROUTES, FINISHED = ["directly", "through an actor", "in a generator"], []


@cache
def cached_tags():
    return ["new"]


@pytest.fixture(autouse=True)
def _fresh_sources():
    TAGS[:] = FREE.extras[:] = ["new"]
    LOADED.clear()
    cached_tags.cache_clear()


def assign(state, source):
    if source == "frozen":
        state.plan = FREE
    elif source == "loaded":
        state.tags = LOADED.setdefault("tags", ["new"])
    else:
        state.tags = TAGS if source == "constant" else cached_tags()
    return state.tags


def are_sources_unchanged():
    return TAGS == FREE.extras == cached_tags() == LOADED.get("tags", TAGS) == ["new"]


def office_class(base, sleep):
    class Office(base[DeskState], kind="office"):
        def init(self):
            self.index = {job.name: job for job in self.state.jobs}

        @call
        def assign(self, source):
            return assign(self.state, source)

        @call
        async def assign_slowly(self, source):
            await sleep(0.1)
            return assign(self.state, source)

        @call
        def spoil(self, source):
            assign(self.state, source).append("spoilt")

        @call
        def extend(self):
            self.state.tags.append("admin")
            self.state.plan.extras.append("admin")

        @call
        async def add(self, name: str):
            self.index[name] = job = DeskJob(name)
            self.state.jobs.append(job)
            return job

        @call
        def store(self, job: DeskJob):
            self.state.jobs.append(job)

        @call
        def select(self, name):
            self.state.current = self.index[name]

        @call
        def count(self, name):
            self.index[name].count += 1

        @call
        def refuse(self):
            jobs = self.state.jobs
            raise Rejected(f"{len(jobs)} jobs")

        @call
        def get(self) -> DeskState:
            return self.state

        @call
        async def get_slowly(self) -> list[DeskJob]:
            await sleep(0.1)
            return [*self.state.jobs]

        @call
        async def begin(self, source):
            await self.work.start(source)

        @task
        async def work(self, run, source):
            async with run.turn():
                self.state.jobs.append(job := DeskJob("report"))
                if source:
                    assign(self.state, source)
            await sleep(5)
            async with run.turn():
                job.count += 1

    return Office


@pytest.fixture(params=[clusterkit, aio], ids=["trio", "asyncio"])
def front(request):
    module = request.param
    sleep = asyncio.sleep if module is aio else trio.sleep
    return SimpleNamespace(module=module, sleep=sleep)


@pytest.fixture(params=["StatefulEntity", "DurableEntity"])
def cls(request, front):
    return office_class(getattr(front.module, request.param), front.sleep)


@pytest.fixture
def stateful(front):
    return office_class(front.module.StatefulEntity, front.sleep)


async def office(sim, cls):
    node = await sim.start("a", entities=[cls], store="offices.db")
    return node.entity(cls, "ann").within(60)


@once
async def test_an_outside_object_is_copied(sim, cls):
    ann = await office(sim, cls)
    for source in SOURCES:
        for handler in cls.assign, cls.assign_slowly:
            await ann.call(handler, source)
            await ann.call(cls.extend)
            assert are_sources_unchanged(), source


@once
async def test_a_task_keeps_its_job_and_no_outside_object(sim, cls):
    ann = await office(sim, cls)
    for source in SOURCES:
        await ann.call(cls.begin, source)
        await trio.sleep(1)
        await ann.call(cls.extend)
        await ann.call(cls.assign, source)
        await ann.call(cls.extend)
        assert are_sources_unchanged(), source
        await trio.sleep(5)
    assert (await ann.call(cls.get)).jobs == [DeskJob("report", 1)] * len(SOURCES)


@once
async def test_a_concurrent_handler_keeps_its_job_and_no_outside_object(
    sim, stateful, front
):
    class Busy(stateful, kind="office"):
        @call(concurrent=True)
        async def hold(self, source):
            self.state.jobs.append(job := DeskJob("report"))
            await front.sleep(0.5)
            assign(self.state, source)
            await front.sleep(5)
            job.count += 1

        @call(concurrent=True)
        async def assign_beside(self, source):
            return assign(self.state, source)

        @call
        async def hold_in_turn(self):
            self.state.jobs.append(job := DeskJob("report"))
            await front.sleep(6)
            job.count += 1

    ann = await office(sim, Busy)
    for source in SOURCES:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ann.call, Busy.hold, source)
            await trio.sleep(1)
            await ann.call(Busy.extend)
            for handler in Busy.assign, Busy.assign_slowly, Busy.assign_beside:
                await ann.call(handler, source)
                await ann.call(Busy.extend)
                assert are_sources_unchanged(), source
            await ann.call(Busy.hold_in_turn)
    assert (await ann.call(Busy.get)).jobs == [DeskJob("report", 1)] * 2 * len(SOURCES)


@once
async def test_a_stream_and_a_task_keep_the_parts_that_they_have_got(
    sim, stateful, front
):
    class Lending(stateful, kind="office"):
        @stream
        async def follow(self):
            tags = self.state.tags
            for tag in "abc":
                yield tag
                await front.sleep(1)
                tags.append(tag)

        @call
        async def lend(self):
            self.state.jobs.append(job := DeskJob("report"))
            await self.finish.start(job)

        @task
        async def finish(self, run, job):
            await front.sleep(1)
            async with run.turn():
                job.count += 1

    ann = await office(sim, Lending)
    await ann.call(Lending.lend)
    async with ann.stream(Lending.follow) as tags:
        async for _ in tags:
            await ann.call(Lending.select, (await ann.call(Lending.add, "x")).name)
    desk = await ann.call(Lending.get)
    assert (desk.tags, desk.jobs[0]) == (["a", "b", "c"], DeskJob("report", 1))


def calling_class(front, base):
    """Return a class whose code holds a job while it calls its own entity, by each route."""

    class Mirror(front.module.GenServer):
        @call
        async def reflect(self, ref):
            await ref.call(Calling.extend)

    class Calling(office_class(base, front.sleep), kind="office"):
        async def extensions(self):
            yield await self.ref.call(Calling.extend)

        async def finish(self, route, turn=nullcontext):
            async with turn():
                self.state.jobs.append(job := DeskJob(route))
            await front.sleep(0.002)  # so that the entity and the run queue are idle
            if route == "directly":
                await self.ref.call(Calling.extend)
            elif route == "through an actor":
                await self.node.ref(Mirror, "mirror").call(Mirror.reflect, self.ref)
            else:
                async for _ in self.extensions():
                    pass
            async with turn():
                job.count += 1
                FINISHED.append(route)

        @task
        async def work(self, run, route):
            await self.finish(route, run.turn)

    if base is front.module.DurableEntity:
        return Calling, Mirror

    class Concurrent(Calling, kind="office"):
        @call(concurrent=True)
        async def hold(self, route):
            await self.finish(route)

        @stream
        async def follow(self, route):
            yield await self.finish(route)

        @call
        async def spawn(self, route):
            self.loose = asyncio.create_task(self.finish(route))

    return Concurrent, Mirror


@pytest.mark.parametrize("base", ["StatefulEntity", "DurableEntity"])
def test_code_that_calls_its_own_entity_keeps_its_job(front, base, tmp_path):
    """On a real node, since a simulated one takes few calls on the stack of their caller."""
    cls, mirror = calling_class(front, getattr(front.module, base))
    starts = [cls.begin]
    if base == "StatefulEntity":
        starts += [cls.hold, cls.follow] + [cls.spawn] * (front.module is aio)
    options = {"actors": {"mirror": mirror}, "store": str(tmp_path / "offices.db")}

    async def main():
        async with front.module.create_cluster(
            "a", **HERE, entities=[cls], **options
        ) as node:
            for start, route in product(starts, ROUTES):
                FINISHED.clear()
                ann = node.entity(cls, f"{start.event} {route}").within(60)
                if start.event == "follow":
                    async with ann.stream(start, route) as items:
                        assert [item async for item in items] == [None]
                else:
                    await ann.call(start, route)
                while not FINISHED:
                    await front.sleep(0.001)
                assert (await ann.call(cls.get)).jobs == [DeskJob(route, 1)], start

    asyncio.run(main()) if front.module is aio else trio.run(main)


async def finish(job, may_finish):
    await may_finish.wait()
    job.count += 1


async def finish_in_group(*args):
    async with asyncio.TaskGroup() as group:
        group.create_task(finish(*args))
        del args


async def pass_on(*args):
    asyncio.create_task(finish(*args))  # noqa: RUF006 - as programs do


BEGINNINGS = {
    "task": lambda *args: asyncio.create_task(finish(*args)),
    "future": lambda *args: asyncio.ensure_future(finish(*args)),
    "gather": lambda *args: asyncio.gather(finish(*args)),
    "group": lambda *args: asyncio.create_task(finish_in_group(*args)),
    "task of a task": lambda *args: asyncio.create_task(pass_on(*args)),
}
if sys.version_info < (3, 14):
    BEGINNINGS["constructor"] = lambda *args: asyncio.Task(finish(*args))


def loose_class(may_finish):
    """Return a class whose methods leave a job to a task, in each of the `BEGINNINGS`."""

    class Loose(office_class(aio.StatefulEntity, asyncio.sleep), kind="office"):
        def leave_jobs(self):
            for name, begin in BEGINNINGS.items():
                self.state.jobs.append(job := DeskJob(name))
                begin(job, may_finish[0])

        def init(self):
            if self.key == "init":
                self.leave_jobs()

        @call
        def plain(self):
            self.leave_jobs()

        @call
        async def awaiting(self):
            self.leave_jobs()

        @call
        async def release(self):
            may_finish[0].set()
            await asyncio.sleep(0)

    return Loose


async def check_loose_jobs(node, cls, may_finish, sleep):
    for key in "init", "plain", "awaiting":
        may_finish[:] = [asyncio.Event()]
        ann = node.entity(cls, key).within(60)
        await ann.call(getattr(cls, "get" if key == "init" else key))
        for _ in range(3):
            await sleep(0.001)
            await ann.call(cls.assign, "loaded")
        await ann.call(cls.extend)
        await ann.call(cls.release)
        assert (await ann.call(cls.get)).jobs == [DeskJob(n, 1) for n in BEGINNINGS], (
            key
        )
    assert are_sources_unchanged()


@once
async def test_a_task_of_asyncio_keeps_the_part_that_it_holds(sim):
    cls = loose_class(may_finish := [])
    node = await sim.start("a", entities=[cls])
    await check_loose_jobs(node, cls, may_finish, trio.sleep)


@pytest.mark.parametrize("has_factory", [False, True])
@pytest.mark.parametrize("module", ["asyncio", "uvloop"])
def test_a_real_loop_shows_the_tasks_of_an_entity_and_is_not_searched(
    module, has_factory, monkeypatch
):
    def factory(loop, coroutine, **options):
        made.append(coroutine.__name__)
        return asyncio.Task(coroutine, loop=loop, **options)

    async def main():
        loop = asyncio.get_running_loop()
        loop.set_task_factory(own := factory if has_factory else None)
        async with aio.create_cluster("a", **HERE, entities=[cls]) as node:
            with monkeypatch.context() as patch:
                patch.delattr(asyncio, "all_tasks")
                await check_loose_jobs(node, cls, may_finish, asyncio.sleep)
            assert loop.get_task_factory() is own
        assert "create_task" not in vars(loop)

    cls, made = loose_class(may_finish := []), []
    new_loop = pytest.importorskip(module).new_event_loop
    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(main())
    assert made.count("finish") == has_factory * 3 * len(
        BEGINNINGS.keys() - {"constructor"}
    )


@once
async def test_a_check_visits_only_the_tasks_of_its_entity(sim, monkeypatch):
    def spy(activation):
        visited.append(len(found := [*running_code(activation)]))
        return iter(found)

    cls = loose_class([asyncio.Event()])
    node, visited = await sim.start("a", entities=[cls]), []
    running_code = references._running_code
    monkeypatch.setattr(references, "_running_code", spy)
    for key in range(5):
        await node.entity(cls, key).call(cls.plain)
    assert visited == [len(BEGINNINGS)] * 5


@once
async def test_a_durable_task_gets_no_part_of_the_state_as_its_argument(sim):
    class Printer(clusterkit.DurableEntity[DeskState], kind="office"):
        @call
        async def submit(self, job: DeskJob):
            self.state.jobs.append(job)
            await self.work.start(job)

        @task
        async def work(self, run, job):
            job.count += 1

        @call
        def get(self) -> DeskState:
            return self.state

    ann = await office(sim, Printer)
    await ann.call(Printer.submit, DeskJob("report"))
    await trio.sleep(1)
    assert (await ann.call(Printer.get)).jobs == [DeskJob("report", 0)]


@once
async def test_an_index_follows_the_list_when_a_field_selects_its_item(sim, cls):
    ann = await office(sim, cls)
    await ann.call(cls.add, "tea")
    await ann.call(cls.select, "tea")
    await ann.call(cls.assign, "cached")
    await ann.call(cls.count, "tea")
    desk = await ann.call(cls.get)
    assert (desk.current, desk.jobs) == (DeskJob("tea", 0), [DeskJob("tea", 1)])


@once
async def test_an_index_with_a_cycle_keeps_an_item_that_a_log_holds(sim, cls, caplog):
    class Logging(cls, kind="office"):
        def init(self):
            self.index = {}
            self.index["itself"] = self.index

        @call
        def add_loudly(self, name):
            self.index[name] = job = DeskJob(name)
            self.state.jobs.append(job)
            logging.getLogger("office").warning("added %s", job)

    ann = await office(sim, Logging)
    await ann.call(Logging.add_loudly, "tea")
    await ann.call(Logging.count, "tea")
    assert "added" in caplog.text
    assert (await ann.call(Logging.get)).jobs == [DeskJob("tea", 1)]


@once
async def test_arguments_results_errors_and_an_index_cause_no_copy(
    sim, cls, monkeypatch
):
    ann, copies = await office(sim, cls), []
    monkeypatch.setattr(EntityState, "renew_except", lambda *args: copies.append(1))
    for handler, *args in [
        (cls.get,),
        (cls.store, DeskJob("letter")),
        (cls.get_slowly,),
        (cls.add, "tea"),
        (cls.refuse,),
        (cls.count, "tea"),
    ]:
        with suppress(Rejected):
            await ann.call(handler, *args)
        assert not copies, handler


@once
async def test_a_simulation_fails_a_handler_that_changes_a_constant(sim, cls):
    ann = await office(sim, cls)
    with pytest.raises(RemoteFault, match=r"state\.tags is the same list as .*TAGS"):
        await ann.call(cls.spoil, "constant")
    assert (await ann.call(cls.get)).tags == []


@once
async def test_a_simulation_fails_a_change_of_what_another_entity_has_had(sim, cls):
    node = await sim.start("a", entities=[cls], store="offices.db")
    await node.entity(cls, "ann").call(cls.assign, "loaded")
    with pytest.raises(RemoteFault, match="office/ann has had"):
        await node.entity(cls, "bob").call(cls.spoil, "loaded")


@once
async def test_a_simulation_fails_who_takes_what_its_first_taker_has_changed(sim, cls):
    node = await sim.start("a", entities=[cls], store="offices.db")
    for handler in cls.assign, cls.spoil, cls.spoil:
        await node.entity(cls, "ann").call(handler, "loaded")
    with pytest.raises(RemoteFault, match="office/ann has had"):
        await node.entity(cls, "bob").call(cls.assign, "loaded")


@pytest.mark.parametrize("source", ["loaded", "cached"])
@once
async def test_a_simulation_sees_a_new_entry_of_a_cache_change(sim, front, source):
    class Eager(office_class(front.module.DurableEntity, front.sleep), kind="office"):
        @call
        async def spoil_by_a_statement(self, _):
            state = self.state
            await front.sleep(1)
            state.tags = LOADED.setdefault("tags", ["new"])
            state.tags[0] = "spoilt"

        @call
        def spoil_in_one_line(self, _):
            self.state.tags = cached_tags(); cached_tags().pop()  # fmt: skip  # noqa: E702

        @call
        def keep(self, tags: list[str]):
            self.state.tags = LOADED["tags"] = tags

    node = await sim.start("a", entities=[Eager], store="offices.db")
    bob, hooks = node.entity(Eager, "bob"), (sys.gettrace(), sys.getprofile())
    spoilers = [[(Eager.spoil, source)]]
    if source == "cached":
        spoilers += [[(Eager.spoil_in_one_line, source)]]
    else:
        spoilers += [[(Eager.keep, ["new"]), (Eager.extend,)]]
        if hooks[0] is None:  # a coverage tool has the lines otherwise
            spoilers += [[(Eager.spoil_by_a_statement, source)]]
    for number, calls in enumerate(spoilers):
        LOADED.clear()
        cached_tags.cache_clear()
        for handler, *args in calls:
            await node.entity(Eager, f"ann{number}").call(handler, *args)
        with pytest.raises(RemoteFault, match=f"office/ann{number} has had"):
            await bob.call(Eager.assign, source)
    assert (sys.gettrace(), sys.getprofile()) == hooks


@once
async def test_entities_may_take_the_same_new_entry_of_a_cache(sim, cls):
    node = await sim.start("a", entities=[cls], store="offices.db")
    for source in "loaded", "cached":
        for key in "ann", "bob":
            assert await node.entity(cls, key).call(cls.assign, source) == ["new"]
            await node.entity(cls, key).call(cls.extend)


@once
async def test_an_entity_may_change_its_list_after_another_has_got_a_copy(sim, cls):
    class Lending(cls, kind="office"):
        @call(read_only=True)
        def lend(self):
            LOADED["tags"] = self.state.tags

    node = await sim.start("a", entities=[Lending], store="offices.db")
    ann, bob = node.entity(Lending, "ann"), node.entity(Lending, "bob")
    await ann.call(Lending.lend)
    await bob.call(Lending.assign, "loaded")
    await ann.call(Lending.extend)
    assert [(await each.call(cls.get)).tags for each in (ann, bob)] == [["admin"], []]


@pytest.mark.parametrize("holder", ["result", "garbage", "large table"])
@once
async def test_an_index_that_a_handler_builds_keeps_working(
    sim, cls, holder, monkeypatch
):
    monkeypatch.setattr(references, "MOST_OBJECTS", 200)

    class Rebuilding(cls, kind="office"):
        @call
        def rebuild(self):
            self.state.jobs.append(DeskJob("tea"))
            self.indexes = {"by": {"name": {job.name: job for job in self.state.jobs}}}
            if holder == "garbage":
                cycle = [self.indexes]
                cycle.append(cycle)
            elif holder == "large table":
                self.table = [[n] for n in range(400)]
            return self.indexes if holder == "result" else None

        @call
        def count(self, name):
            self.indexes["by"]["name"][name].count += 1

    ann = await office(sim, Rebuilding)
    await ann.call(Rebuilding.rebuild)
    await ann.call(Rebuilding.assign, "loaded")
    await ann.call(Rebuilding.extend)
    await ann.call(Rebuilding.count, "tea")
    assert (await ann.call(Rebuilding.get)).jobs == [DeskJob("tea", 1)]
    assert are_sources_unchanged()


@once
async def test_a_cache_in_an_attribute_is_no_index(sim, cls):
    injected = {}

    class Caching(cls, kind="office"):
        @call
        def take(self):
            self.late = LOADED.setdefault("inner", {})
            self.state.tags = self.late.setdefault("tags", ["new"])
            self.state.plan = self.injected.setdefault("plan", DeskPlan())

        def init(self):
            self.injected = injected

    ann = await office(sim, Caching)
    await ann.call(Caching.take)
    await ann.call(Caching.extend)
    assert (LOADED, injected) == ({"inner": {"tags": ["new"]}}, {"plan": DeskPlan()})


@once
async def test_a_task_that_holds_a_cache_keeps_no_entry_of_it(sim, cls, front):
    class Reading(cls, kind="office"):
        @task
        async def work(self, run, source):
            entries = LOADED
            await front.sleep(5)
            return len(entries)

    ann = await office(sim, Reading)
    await ann.call(Reading.begin, None)
    await trio.sleep(1)
    await ann.call(Reading.assign, "loaded")
    await ann.call(Reading.extend)
    assert are_sources_unchanged()
