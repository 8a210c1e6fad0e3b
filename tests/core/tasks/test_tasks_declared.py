"""How classes declare tasks and hooks, and the mistakes that they are told about."""

from __future__ import annotations

from abc import ABC, abstractmethod
from datetime import timedelta
from math import inf, nan
from typing import get_overloads

import pytest
import trio

from clusterkit import DurableEntity, Entity, GenServer, TaskRun, aio, call, saga, task
from clusterkit.errors import ConfigError
from clusterkit.testing import simulated
from tests.unit.nodes import alone, virtual


async def work(self, run): ...
async def no_run(self): ...
async def init(self, run): ...
def plain(self, run): ...
async def yields(self, run):
    yield


class Base(GenServer):
    @task(grace=timedelta(minutes=1))
    async def job(self, run, n, *, twice=False):
        return n * (1 + twice)

    @job.ended
    def report(self, run):
        self.seen = "base", run.result


@pytest.mark.parametrize(
    ("function", "text"),
    [
        (plain, "write async def"),
        (yields, "must not yield"),
        (no_run, "must take its run"),
        (init, "it is GenServer's"),
        (call(work), "without another mark"),
        (staticmethod(work), "without another mark"),
        (60, r"as in @task\(grace=60\)"),
    ],
)
def test_what_cannot_be_a_task(function, text):
    with pytest.raises(ConfigError, match=text):
        task(function)


def test_options_are_checked():
    for grace in -1, inf, nan, "60", True:
        with pytest.raises(ConfigError, match="grace must be"):
            task(grace=grace)
    for attempts in 0, 1.5, True:
        with pytest.raises(
            ConfigError, match=f"attempts must be 1 or more, not {attempts}"
        ):
            task(durable=True, attempts=attempts)
    with pytest.raises(ConfigError, match="add durable=True"):
        task(attempts=2)
    assert Base._clusterkit_tasks["job"].grace == 60


def test_what_cannot_be_a_hook():
    with pytest.raises(ConfigError, match=r"takes \(self, run\), not 'no_run'"):
        task(work).ended(no_run)
    with pytest.raises(ConfigError, match="would replace the task"):
        task(work).ended(work)
    with pytest.raises(ConfigError, match="two hooks, one and two"):

        class Twice(Base):
            @Base.job.ended
            def one(self, run): ...
            @Base.job.ended
            def two(self, run): ...


@simulated(seeds=[0])
async def test_a_durable_task_is_refused_as_soon_as_its_class_is_no_mixin(sim):
    class Mixin(GenServer):
        @task(durable=True)
        async def lasting(self, run): ...

    class Plain(Mixin, Entity): ...

    class Kept(Mixin, aio.DurableEntity[dict], kind="kept"): ...

    with pytest.raises(ConfigError, match="lasting is durable, but Named is no Dur"):

        class Named(Plain, kind="named"): ...

    with pytest.raises(ConfigError, match="Plain is no DurableEntity"):
        await sim.start("a", entities={"plain": Plain})
    node = await sim.start("b", entities=[Kept], store="app.db")
    with pytest.raises(ConfigError, match="Mixin is no DurableEntity"):
        await node.start("x", Mixin)


def test_a_handler_is_not_also_a_task():
    with pytest.raises(ConfigError, match="must be a method, not <task work>"):
        call(task(work))


@virtual
async def test_subclasses_override_tasks_and_hooks_without_changing_the_base():
    class OtherTask(Base):
        @task
        async def job(self, run, n, **options):
            return 1 + await Base.job(self, run, n, **options)

    class SameName(Base):
        def report(self, run):
            self.seen = "same", run.result

    class OtherName(Base):
        @Base.job.ended
        def other(self, run):
            self.seen = "other", run.result

    servers = [OtherTask(), SameName(), OtherName(), Base()]
    async with alone() as node:
        for server in servers:
            await node.start(None, server)
            await server.job.start(2, twice=True)
        await trio.sleep(1)
    seen = [server.seen for server in servers]
    assert seen == [("base", 5), ("same", 4), ("other", 4), ("base", 4)]


@virtual
async def test_a_wrong_use_says_what_to_write():
    async with alone() as node:
        await node.start("x", server := Base())
        with pytest.raises(TypeError, match="cannot start the task job: missing"):
            await server.job.start()
        with pytest.raises(TypeError, match=r"write await self\.job\.start"):
            server.job(1)
        with pytest.raises(TypeError, match=r"an int or a UUID, not 7\.5"):
            server.job[7.5]
        assert not server.job.running


@virtual
async def test_a_unit_test_can_call_a_task_without_turns():
    run = TaskRun("job")
    assert await Base.job(Base(), run, 3) == 3
    with pytest.raises(RuntimeError, match="no actor runs the task job"):
        run.turn()


@pytest.mark.parametrize("flag", ["durable", "public"])
def test_a_flag_is_a_bool(flag):
    with pytest.raises(ConfigError, match=f"{flag} must be True or False"):
        task(**{flag: "no"})


def test_a_second_name_is_a_second_task():
    class Twice(Base):
        again = Base.job

    assert (Twice.job.spec.name, Twice.again.spec.name) == ("job", "again")
    assert Twice._clusterkit_tasks.keys() == {"job", "again"}


def test_a_subclass_can_remove_a_task():
    class Without(Base):
        job = None

    assert not Without._clusterkit_tasks


def test_the_hook_of_a_removed_task_does_not_bring_it_back():
    class Other(Base):
        job = None
        other = task(work)

    hooks = {name: spec.hook for name, spec in Other._clusterkit_tasks.items()}
    assert hooks == {"other": None}


@simulated(seeds=[0])
async def test_a_post_starts_a_public_task_under_each_of_its_names(sim):
    class Twice(DurableEntity[None], kind="twice"):
        @task(durable=True, public=True)
        async def first(self, run) -> str:
            return run.name

        second = first

    ref = (await sim.start("a", entities=[Twice], store="app.db")).entity(Twice, "k")
    for method, name in (Twice.first, "first"), (Twice.second, "second"):
        await ref.post(method)
        assert await ref.result(method) == name


@pytest.mark.parametrize(("mark", "grace"), [(task, 0), (saga, 5)])
def test_the_overloads_show_the_true_defaults(mark, grace):
    defaults = mark.__kwdefaults__
    assert (defaults["grace"], defaults["attempts"], defaults["public"]) == (
        grace,
        None,
        False,
    )
    for overload in get_overloads(mark):
        assert (overload.__kwdefaults__ or {}).items() <= defaults.items()


def test_a_hook_takes_nothing_but_its_run():
    def more(self, run, extra): ...

    for hook in more, yields, 5:
        with pytest.raises(ConfigError, match=r"takes \(self, run\)"):
            task(work).ended(hook)


def test_only_an_abstract_task_makes_its_class_abstract():
    class Template(ABC):
        concrete = task(work)

        @task
        @abstractmethod
        async def missing(self, run): ...

    assert Template.__abstractmethods__ == {"missing"}


@pytest.mark.parametrize(
    ("mark", "remedy"),
    [(saga, "write @task"), (task(durable=True), "remove durable=True")],
)
def test_the_remedy_for_a_plain_entity_fits_the_mark(mark, remedy):
    with pytest.raises(ConfigError, match=f"make it one, or {remedy}$"):

        class Plain(Entity, kind="plain"):
            job = mark(work)


def test_a_run_for_a_unit_test_is_a_first_attempt():
    run = TaskRun("job", "k")
    assert (run.attempt, repr(run)) == (1, "<TaskRun job['k'] running>")
    run.outcome = "done"
    assert repr(run) == "<TaskRun job['k'] done>"
    with pytest.raises(RuntimeError, match="so it has no steps"):
        _ = run.try_number
