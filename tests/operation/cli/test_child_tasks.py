"""Children in `tasks` and `entity check`."""

from functools import partial

import pytest

from clusterkit import Config, DurableEntity, Middleware, StepFailed, saga
from clusterkit.cli.entity import check as command
from clusterkit.cli.output.tasks import task_title
from clusterkit.errors import CallTimeout, NoSuchHandler
from clusterkit.sagas.children import inbox
from tests.integration.nodes import PATIENT
from tests.operation.cli.listings import eventually


class Crate(DurableEntity[None], kind="crate"):
    @saga(public=True)
    async def ship(self, run, to: str) -> None:
        await run.child("quick", self.ref, Crate.pack, 0)
        await run.child("slow", self.node.entity(Crate, to), Crate.pack, 3600)

    @saga(public=True)
    async def pack(self, run, seconds: int) -> int:
        await run.sleep("rest", seconds)
        return seconds


class Changed(Crate):
    @saga(public=True)
    async def pack(self, run) -> list[str]: ...


class Parcel(DurableEntity[None], kind="parcel"):
    @saga(public=True)
    async def ship(self, run) -> None:
        await run.child("first", self.node.entity(Parcel, "b"), Parcel.pack)

    @saga(public=True)
    async def pack(self, run) -> None:
        await run.step("wrap", self.wrap, tries=1)

    async def wrap(self) -> None:
        raise OSError


class Outage(Middleware):
    def incoming(self, message):
        if (message.actor, message.event) == ("crate/down", "pack"):
            raise OSError
        yield


@pytest.fixture
async def foo(start_node, sqlite_url):
    options = {"config": Config(drain_timeout=0.2, **PATIENT), "middleware": [Outage()]}
    async with start_node(
        "foo", entities=[Crate, Parcel], store=sqlite_url, **options
    ) as node:
        yield node


@pytest.fixture
def at_foo(at_foo):
    return partial(at_foo, "--timeout=60")


async def test_messages_name_a_failed_child_by_its_parent(foo, at_foo, caplog):
    await foo.entity(Parcel, "a").post(Parcel.ship)
    with pytest.raises(StepFailed):
        await foo.entity(Parcel, "a").result(Parcel.ship)
    title = "pack (child first of parcel/a)"
    outcomes = (await at_foo("tasks", "--failed")).data["outcomes"]
    assert [task_title(each) for each in outcomes] == ["ship", title]
    assert f"task={title!r} step=wrap" in caplog.text
    with pytest.raises(CallTimeout, match="only to its parent"):
        await foo.entity(Parcel, "b").within(0.05).result(Parcel.pack)


async def test_operators_find_and_check_children(foo, at_foo, monkeypatch):
    async def tasks():
        return (await at_foo("tasks")).data["tasks"]

    async def all_wait():
        steps = [task["step"] and task["step"]["name"] for task in await tasks()]
        return steps == ["slow", "slow", "rest"]

    await foo.entity(Crate, "a").post(Crate.ship, "up")
    await foo.entity(Crate, "b").post(Crate.ship, "down")
    await eventually(all_wait)
    parent, _, child = await tasks()
    assert parent["step"]["waits_for"] == "child pack of crate/up"
    assert child["parent"] == {
        "entity": "crate/a",
        "task": parent["id"],
        "step": "slow",
    }
    assert task_title(child) == "pack (child slow of crate/a)"

    monkeypatch.setattr(command, "_checked", set())
    same = (await at_foo("entity", "check", "crate", f"{__name__}:Crate")).data
    assert (same["tasks"], same["posts"], same["steps"]) == (3, 1, 2)
    monkeypatch.setattr(command, "_checked", set())
    monkeypatch.setitem(globals(), "Crate", Changed)
    changed = await at_foo("entity", "check", "crate", f"{__name__}:Changed")
    keys = {failure["key"] for failure in changed.json["data"]["failures"]}
    assert keys == {"a", "b", "down", "up"}


async def test_a_check_reads_an_outcome_that_is_still_a_post(foo, at_foo, monkeypatch):
    def hold(*_):
        raise NoSuchHandler

    async def is_posted():
        return (await at_foo("posts", "--failed")).data["posts"]

    monkeypatch.setattr(inbox, "_finish_step", hold)
    await foo.entity(Crate, "a").post(Crate.ship, "up")
    await eventually(is_posted)
    monkeypatch.setattr(command, "_checked", set())
    same = await at_foo("entity", "check", "crate", f"{__name__}:Crate")
    assert same.data["steps"] == 1
    monkeypatch.setattr(command, "_checked", set())
    monkeypatch.setitem(globals(), "Crate", Changed)
    changed = await at_foo("entity", "check", "crate", f"{__name__}:Changed")
    [failure] = changed.json["data"]["failures"]
    assert "step 'quick'" in failure["error"]
