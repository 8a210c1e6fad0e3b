"""Stuck sagas in `tasks` and `show`."""

from functools import partial
from uuid import uuid4

import pytest

from clusterkit import Config, DurableEntity, Rejected, call, saga
from clusterkit.entities import failures
from tests.operation.cli.listings import eventually, stored_tasks

CHARGES = []


async def charge(key: str) -> None:
    CHARGES.append(key)


def fail(kind):
    raise kind("card 4242-x")


class Order(DurableEntity[int], kind="order"):
    @call
    async def place(self):
        await self.checkout.start()

    @saga
    async def checkout(self, run):
        name = str(uuid4()) if self.key == "random" else "charge"
        await run.step(name, charge, self.key)
        if self.key != "hook":
            fail(Rejected if self.key == "declined" else NameError)

    @checkout.ended
    def ended(self, run):
        if self.key == "hook":
            fail(NameError)


@pytest.fixture
def hidden_by():
    return None


@pytest.fixture
async def foo(start_node, sqlite_url, monkeypatch, hidden_by):
    class Hosted(Order, kind="order"):
        __clusterkit_secret__ = hidden_by == "class"

    CHARGES.clear()
    monkeypatch.setattr(failures, "retry_pause", lambda *_: 600.0)
    config = Config(show_values=hidden_by != "config")
    async with start_node(
        "foo", entities=[Hosted], store=sqlite_url, config=config
    ) as node:
        yield node


async def until_stuck(node, *failures):
    await eventually(
        partial(stored_tasks, node),
        lambda tasks: (
            (*(t["step"] and t["step"]["failures"] for t in tasks),) == failures
        ),
    )


@pytest.mark.parametrize("hidden_by", [None, "class", "config"])
async def test_errors_have_a_line_and_may_hide_their_text(foo, at_foo, hidden_by):
    line = f"{__file__}:{fail.__code__.co_firstlineno + 1}"
    expected = {"declined": "Rejected", "hook": line, "typo": line}
    for key in expected:
        await foo.entity(Order, key).call(Order.place)
    await until_stuck(foo, 1, 1)
    for key, part in expected.items():
        for words in ["show"], ["tasks", "--failed", "--of"]:
            for terminal in True, False:
                text = (await at_foo(*words, f"order/{key}", terminal=terminal)).out
                assert part in text
                assert ("4242-x" in text) == (hidden_by is None)


async def test_only_the_retry_of_its_entity_accepts_a_divergence(foo, at_foo):
    for key in "random", "typo":
        await foo.entity(Order, key).call(Order.place)
    await until_stuck(foo, 1, 1)
    assert (await at_foo("tasks", "retry", "--of", "order")).data["changed"] == 2
    await until_stuck(foo, 2, 2)
    ran = await at_foo("tasks", "retry", "--of", "order", terminal=True)
    assert (ran.status, "`tasks retry --of order/random`" in ran.err) == (1, True)
    await until_stuck(foo, 2, 3)
    assert CHARGES.count("random") == 1
    await at_foo("tasks", "retry", "--of", "order/random")
    await until_stuck(foo, 3, 3)
    assert CHARGES.count("random") == 2
