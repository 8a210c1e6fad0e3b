"""The items of `run.each` in `tasks` and `entity check`, on both databases."""

from functools import partial

import pytest

from clusterkit import Config
from clusterkit.cli.entity import check as command
from tests.durable.inspection import imports
from tests.integration.nodes import PATIENT
from tests.operation.cli.listings import eventually


@pytest.fixture
async def foo(start_node, store_url):
    options = {"config": Config(drain_timeout=0.2, **PATIENT), "store": store_url}
    classes = [imports.Import, imports.Sheet]
    async with start_node("foo", entities=classes, **options) as node:
        yield node


@pytest.fixture
def at_foo(at_foo):
    return partial(at_foo, "--timeout=60")


async def test_a_check_reads_the_steps_of_items(foo, at_foo, monkeypatch):
    async def has_settled():
        [task] = (await at_foo("tasks", "list", "--of", "import/a")).data["tasks"]
        calls = [(call["done"], call["failing"]) for call in task.get("each", ())]
        [task] = (await at_foo("show", "import/a")).data["steps"] or [{"steps": ()}]
        names = [step["name"] for step in task["steps"]]
        return calls == [(2, 2), (1, 1)] and "documents/4/rest" in names

    async def check():
        monkeypatch.setattr(command, "_checked", set())
        place = f"{imports.__name__}:Import"
        return await at_foo("entity", "check", "import", place, "--strict")

    async def ask(plan: str) -> list[str]: ...

    plans = {"n2": "lines", "n3": "bug of the child", "n4": "no lines"}
    await imports.submit(foo, window=3, done=2, **plans)
    await eventually(has_settled)
    same = (await check()).data
    assert (same["tasks"], same["failures"]) == (1, [])
    monkeypatch.setattr(imports, "ask", ask)
    assert "step 'documents/2/ask'" in str((await check()).json["data"]["failures"])
