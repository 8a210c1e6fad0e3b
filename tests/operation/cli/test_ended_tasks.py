"""The outcomes of ended tasks in `tasks --failed` and `show`."""

from functools import partial
from secrets import token_urlsafe

import pytest

from clusterkit import Config, DurableEntity, call, task
from clusterkit.store.state.rows import MAX_KEY
from tests.hostile_text import HOSTILE, assert_is_only_text
from tests.operation.cli.listings import Guard, both, eventually, stored_tasks
from tests.operation.cli.orders import reserve


async def down() -> None:
    raise ConnectionError


class Order(DurableEntity[int], kind="order"):
    @call
    async def place(self, error, key):
        await self.checkout[key].start(error)

    @task(durable=True, grace=0.05)
    async def checkout(self, run, error):
        await run.step("reserve", down if self.key.startswith("slow") else reserve)
        if error:
            raise OSError(error)


@pytest.fixture
def engine():
    return "sqlite"


@pytest.fixture
def guard():
    return Guard()


@pytest.fixture
async def foo(start_node, request, engine, guard):
    async with start_node(
        "foo",
        entities=[Order],
        store=request.getfixturevalue(f"{engine}_url"),
        middleware=[guard],
        config=Config(drain_timeout=0.2),
    ) as node:
        yield node


async def place(node, *keys, error="no route to postgresql://me:sesame@db", name=""):
    for key in keys:
        await node.entity(Order, key).call(Order.place, error, name)
    await eventually(
        partial(stored_tasks, node),
        lambda found: all(each["state"] == "retrying" for each in found),
    )


@both
async def test_failed_outcomes_follow_the_tasks_page_by_page(foo, at_foo, guard):
    await place(foo, "a", "b", "c", "slow1", "slow2", "slow3")
    await place(foo, "good", error="")

    async def listed(*words):
        data = (await at_foo("tasks", "--failed", *words)).data
        keys = [[row["key"] for row in data[name]] for name in ("tasks", "outcomes")]
        return [keys] + (
            await listed(*words[:2], "--after", data["after"]) if data["after"] else []
        )

    assert await listed("--limit", "2") == [
        [["slow1", "slow2"], []],
        [["slow3"], ["a", "b"]],
        [[], ["c"]],
    ]
    assert await listed("--of", "order/b") == [[[], ["b"]]]
    assert await listed("--of", "order/b", "--id", "1") == [[[], []]]
    assert "outcomes" not in (await at_foo("tasks")).data
    guard.refused = "order/b"
    assert (await listed())[0][1] == ["a", "c"]


@both
async def test_they_show_errors_and_steps_but_no_secrets(foo, at_foo):
    await place(foo, "a")
    await place(foo, "a", error="", name="later")
    failed, done = (await at_foo("show", "order/a")).data["outcomes"]
    assert (done["outcome"], done["task_key"], done["error"]) == ("done", "later", None)
    assert [(s["name"], s["state"]) for s in failed.pop("steps")] == [
        ("reserve", "done")
    ]
    [listed] = (await at_foo("tasks", "--failed")).data["outcomes"]
    assert listed == failed | {"group": listed["group"]}
    await place(foo, "a", error=f"\0{HOSTILE}", name="odd")
    for words in ("show", "order/a"), ("tasks", "--failed"):
        text = (await at_foo(*words, terminal=True)).out
        assert "OSError: no route" in text
        assert "checkout[odd]" in text
        assert "sesame" not in text
        assert "receipt" not in text
        assert_is_only_text(text)


@both
async def test_the_longest_keys_fit_the_index(foo, at_foo):
    key, name = (token_urlsafe(size)[:size] for size in (128, MAX_KEY))
    await place(foo, key, name=name)
    [found] = (await at_foo("tasks", "--failed")).data["outcomes"]
    assert found["key"] == key
