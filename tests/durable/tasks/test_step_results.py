"""Results and rejections that are no plain JSON, or for which a task has no room."""

import asyncio  # noqa: TID251
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum, StrEnum
from functools import partial
from uuid import UUID

import pytest
import trio

from clusterkit import Log, Rejected, StepFailed, aio, call, now, saga
from clusterkit.entities.durable.tasks.steps import quota as step_quota
from clusterkit.errors import DecodeError, EncodeError
from clusterkit.wire.state.condition import ConditionCodec
from clusterkit.wire.state.result import result_codec
from clusterkit.wire.state.row import StateCodec
from tests.durable.tasks.sagas import DAY, Saga, events, on_both_loops, once

AT = datetime(2030, 1, 1, tzinfo=UTC)
Verdict = StrEnum("Verdict", "YES")
Namesake = Enum("Verdict", {"OTHER": "yes"})


@dataclass
class Vote:
    at: datetime


@dataclass
class Poll:
    verdict: Verdict | None = None
    namesake: Namesake | None = None
    votes: dict[str, Vote] = field(default_factory=dict)
    prices: dict[int, Decimal] = field(default_factory=dict)
    counts: dict[int, int] = field(default_factory=dict)
    pairs: set[tuple[int, bytes]] = field(default_factory=set)


VALUES = [
    AT.date(),
    *(AT, Verdict.YES, Namesake.OTHER, Vote(AT), {"ann": Vote(AT)}, [Vote(AT)], "yes"),
    *({1: 2}, {1: Decimal(2)}, (1, b"\x1e"), {(1, b"")}, Poll(Verdict.YES), "\x1e"),
    *(("é", Vote(AT), (AT - AT, ())), {"ann"}, frozenset({1}), {AT: [UUID(int=1), 2]}),
    *({"a": 1}.keys(), {"a": AT}.values(), {"a": Verdict.YES}.items(), AT.time()),
]


@once
async def test_a_condition_returns_each_type_of_the_state_at_each_start(sim):
    seen = []

    class Ballot(aio.DurableEntity[Poll], kind="ballot"):
        days = Log(date)

        @call
        async def begin(self):
            await self.count.start()

        @saga
        async def count(self, run):
            numbered = enumerate(VALUES)
            seen.append([await run.until(str(n), lambda v=v: v) for n, v in numbered])
            await run.sleep("rest", 2 * DAY)

    await (await sim.entity(Ballot)).call(Ballot.begin)
    await trio.sleep(5)
    await sim.skip(DAY)
    assert len(seen) > 1
    assert {repr(values) for values in seen} == {repr(VALUES)}


def test_a_release_may_rename_the_type_of_a_stored_value_or_move_it():
    def codec(**fields):
        state = StateCodec(make_dataclass("State", fields.items()), Poll)
        plain = result_codec(lambda: None, is_secret=False)
        return ConditionCodec(plain, (("state", state),))

    renamed = make_dataclass("Voice", [("at", datetime)])
    data = codec(vote=Vote | None).encode(Vote(AT))
    assert codec(vote=int, votes=list[Vote]).decode(data) == Vote(AT)
    assert codec(vote=renamed | None).decode(data) == renamed(AT)
    assert result_codec(renamed, is_secret=False).decode(data) == renamed(AT)
    with pytest.raises(DecodeError, match="no longer names Vote"):
        codec(voice=renamed).decode(data)
    with pytest.raises(EncodeError, match="use a def with a return annotation"):
        codec(voice=renamed).encode(Vote(AT))


@pytest.mark.parametrize("is_full", [False, True])
@on_both_loops
@once
async def test_an_unstorable_result_holds_a_saga(
    sim, loop, is_full, caplog, monkeypatch
):
    async def charge() -> dict:
        order.calls.append("charge")
        if is_full:
            monkeypatch.setattr(step_quota, "MAX_RESULT", 0)
        return {"at": value}

    async def script(_, run):
        return await run.step("charge", charge, tries=1)

    order, value = Saga(script, loop, is_saga=True), "x" * 2000 if is_full else now()
    await order.start(sim)
    await order.parked()
    await sim.skip(DAY)
    assert (order.calls, order.ends) == (["charge"], [])
    [record] = events(caplog, "step_unstorable")
    assert "tasks retry --of order/k" in record.fields["remedy"]
    value = "mended"
    assert await order.repair("retry")
    assert (await order.end()).result == {"at": "mended"}


@pytest.mark.parametrize("limit", ["MAX_STEPS", "MAX_RESULT"])
@on_both_loops
@once
async def test_a_full_task_has_the_same_reserve_at_each_start(
    sim, loop, limit, monkeypatch
):
    monkeypatch.setattr(step_quota, limit, 2)
    monkeypatch.setattr(step_quota, "RESERVE", 3)

    async def script(_, run):
        def step(name):
            return run.step(name, order.effect, name)

        async def unstorable() -> None:
            return 1

        with pytest.raises(StepFailed, match="EncodeError"):  # this opens no reserve
            await run.step("unstorable", unstorable)
        await step("fill")
        with pytest.raises(ExceptionGroup):
            await order.together(*(partial(step, name) for name in "abcd"))
        await step("refund")
        await run.sleep("rest", 10)
        await step("mail")
        await step("too many")

    order = Saga(script, loop)
    await order.start(sim)
    await order.parked()
    assert "'too many' of the task work cannot begin" in str((await order.end()).error)
    assert order.calls == ["fill", "refund", "mail"]


@once
async def test_a_refused_result_opens_the_reserve_for_small_results(sim, monkeypatch):
    monkeypatch.setattr(step_quota, "MAX_RESULT", 1000)

    async def script(_, run):
        with pytest.raises(StepFailed, match="of results already"):
            await asyncio.gather(*(run.step(n, order.effect, n * 2000) for n in "ab"))
        await run.sleep("rest", 10)
        with pytest.raises(StepFailed, match="1,024 bytes"):
            await run.step("large", order.effect, "x" * 1023)
        return await run.update("note", lambda: "x" * (1024 - run.try_number))

    order = Saga(script, "asyncio")
    await order.start(sim)
    await order.parked()
    assert (await order.end()).result == "x" * 1022


class Vetoed(Rejected):
    pass


@pytest.mark.parametrize("secret", [False, True])
@once
async def test_a_rejection_that_changes_in_the_store_is_logged(sim, secret, caplog):
    async def veto(reason) -> None:
        error = Vetoed("no")
        vars(error).update(at=AT, reason=reason, nested={"all": [reason]}, pair=(1, 2))
        raise error

    async def script(_, run):
        for name, reason in {"plain": "fraud", "enum": Namesake.OTHER}.items():
            with pytest.raises(Vetoed):
                await run.step(name, veto, reason)

    order = Saga(script, secret=secret)
    await order.start(sim)
    assert (await order.end()).outcome == "done"
    logged = [
        (r.fields["step"], r.fields["error"], r.fields["attributes"])
        for r in events(caplog, "rejection_changed")
    ]
    assert logged == ([] if secret else [("enum", "Vetoed", "reason, nested")])
