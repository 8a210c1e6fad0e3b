"""Steps without a return annotation, and keywords that `run.step` does not know."""

from collections import Counter
from datetime import date
from enum import Enum, IntEnum, StrEnum
from functools import partial
from typing import Any

import pytest
import trio

from clusterkit import DurableEntity, TaskRun, saga
from tests.durable.tasks.sagas import DAY, Saga, events, on_both_loops, once

Size = StrEnum("Size", "SMALL")
Rank = IntEnum("Rank", "FIRST")
Shade = Enum("Shade", "DARK")


async def quote(item, *, count=1):
    return {"item": item, "cents": [250 * count, None, 0.5, True]}


async def echo(value):
    return value


@on_both_loops
@once
async def test_each_start_gets_the_json_of_a_function_a_lambda_and_a_partial(sim, loop):
    async def script(_, run):
        results = [
            await run.step("function", quote, "tea"),
            await run.step("lambda", lambda: quote("tea", count=3), timeout=5),
            await run.step("partial", partial(quote, count=2), "tea"),
        ]
        order.calls.append(repr(results))
        await run.sleep("rest", DAY)

    await (order := Saga(script, loop, is_saga=True)).start(sim)
    await order.parked()
    await sim.skip(DAY)
    assert (await order.end()).outcome == "done"
    assert len(order.calls) > 1
    assert {*order.calls} == {repr([await quote("tea", count=n) for n in (1, 3, 2)])}


@pytest.mark.parametrize(
    "value",
    [
        *((1, 2), [(1,)], {1: 2}, Counter("a"), date(2030, 1, 1), b""),
        *(Shade.DARK, Size.SMALL, {"rank": [Rank.FIRST]}, {Size.SMALL: 1}),
    ],
    ids=repr,
)
@once
async def test_a_result_that_json_would_change_waits_for_an_annotation(
    sim, value, caplog
):
    async def act():
        order.calls.append("act")
        return value

    await (order := Saga(lambda _, run: run.step("a", act), is_saga=True)).start(sim)
    await trio.sleep(3)
    assert (order.calls, order.ends) == (["act"], [])
    [record] = events(caplog, "step_unstorable")
    assert "a return annotation that names its type" in record.fields["error"]


@once
async def test_a_member_arrives_if_the_state_names_its_enum(sim):
    class Shirt(DurableEntity[Size | None], kind="shirt"):
        @saga(public=True)
        async def fit(self, run: TaskRun) -> bool:
            return await run.step("size", echo, Size.SMALL) is Size.SMALL

    await (shirt := await sim.entity(Shirt)).post(Shirt.fit)
    assert await shirt.result(Shirt.fit)


@once
async def test_the_annotation_any_still_gives_the_plain_value_of_a_member(sim):
    async def size() -> Any:
        return Size.SMALL

    await (order := Saga(lambda _, run: run.step("a", size), is_saga=True)).start(sim)
    assert repr((await order.end()).result) == "'small'"


@pytest.mark.parametrize("keyword", ["count", "name"])
@once
async def test_an_unknown_keyword_names_partial_and_begins_no_step(sim, keyword):
    async def script(_, run):
        with pytest.raises(TypeError, match=rf"partial\(function, {keyword}="):
            await run.step("a", order.effect, "first", **{keyword: 3})
        await run.step("a", order.effect, "second")

    await (order := Saga(script, is_saga=True)).start(sim)
    assert (await order.end()).outcome == "done"
    assert order.calls == ["second"]
