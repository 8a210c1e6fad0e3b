"""What metrics, spans and `trace` say about the turns of a durable entity."""

from __future__ import annotations

import pytest
import trio

from clusterkit.errors import NotSaved
from clusterkit.metrics import Metrics
from clusterkit.node.overview.overview import overview_of
from tests.durable.diaries import (
    SLOW,
    STORE,
    Diary,
    host,
    in_order,
    once,
    overwrite,
    plain,
)
from tests.operation.metrics.samples import HANDLED, labels, total


async def traced(node):
    """Begin a trace of the diary; return a function that reads it."""
    trace = overview_of(node).trace
    first = await trace("a", "diary/k", "", 0)

    async def read():
        batch = await trace("a", "diary/k", first.run, 0)
        return [(m.event, m.arguments, m.outcome) for m in batch.messages]

    return read


def handled(traces):
    spans = (span for span in traces.spans() if span.name.startswith("Diary."))
    return [(span.name, span.attributes.get("rpc.status_code")) for span in spans]


@once
async def test_calls_keyed_calls_and_posts_show_their_handler(sim, traces):
    node = await host(sim, middleware=[metrics := Metrics(), *traces.middleware])
    diary, read = node.entity(Diary, "k"), await traced(node)
    await diary.call(Diary.note, "call")
    await diary.idempotent("key").call(Diary.note, "keyed")
    await diary.post(Diary.note, "post")
    await trio.sleep(1)
    assert await read() == [("note", repr(t), "ok") for t in ("call", "keyed", "post")]
    assert labels(metrics, "event") == {"note"}
    assert total(metrics, HANDLED) == 3
    assert handled(traces) == [("Diary.note", "ok")] * 3
    assert "_turn" not in "".join(span.to_json() for span in traces.spans())


@once
async def test_a_turn_whose_commit_fails_is_no_success(sim, traces):
    node = await host(sim, middleware=[metrics := Metrics(), *traces.middleware])
    diary = node.entity(Diary, "k")
    await diary.call(Diary.note, "first")
    overwrite(sim, [])
    read = await traced(node)
    assert await diary.call(Diary.note, "x") == ["x"]
    assert await read() == [("note", "'x'", "failed"), ("note", "'x'", "ok")]
    assert total(metrics, HANDLED) == 3
    assert total(metrics, "handler_errors_total", outcome="error") == 1
    assert [code for _, code in handled(traces)] == ["ok", NotSaved.code, "ok"]


@once
@pytest.mark.parametrize("message", [("note", "x"), ("read",)])
async def test_failed_commits_are_counted_although_most_turns_are_not_timed(
    sim, message
):
    node = await host(sim, middleware=[metrics := Metrics()])
    await plain(node, "note", "first")
    overwrite(sim, [])
    sim.store(STORE).latency(SLOW)
    errors = await in_order(*[plain(node, *message) for _ in range(200)], apart=0.0001)
    assert {type(error) for error in errors} == {NotSaved}
    assert total(metrics, "handler_errors_total", outcome="error") == 200
    # Those that were reported as unseen already are taken off the next reports.
    await in_order(*[plain(node, *message) for _ in range(400)], apart=0.0001)
    assert total(metrics, HANDLED) == 601
