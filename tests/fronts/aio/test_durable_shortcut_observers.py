"""Metrics, traces and fairness are the same with and without the shortcut `durable_call`."""

# ruff: noqa: F811 - imported fixtures

import asyncio
import re
from collections import Counter

import pytest

from clusterkit import shortcuts
from clusterkit.errors import CallTimeout
from clusterkit.metrics import Metrics
from tests.fronts.aio.boxes import Box, held, host, lost_answer
from tests.fronts.aio.running import until
from tests.operation.tracing.conftest import traces  # noqa: F401


@pytest.fixture(params=["asyncio", "uvloop"])
def both_ways(request, taken, tmp_path, monkeypatch):
    """Runs a program without and with the shortcut; returns their common result."""

    def run(program):
        results = []
        for off in ("durable_call", ""):
            assert not taken
            monkeypatch.setenv(shortcuts.VARIABLE, off)
            loop = pytest.importorskip(request.param)
            results.append(loop.run(program(tmp_path / f"boxes{off}.db")))
        assert results[0] == results[1]
        return results[0]

    return run


async def call_with_each_outcome(node):
    box = node.entity(Box, "k")
    with lost_answer():
        await box.call(Box.add, 1)
    calls = [box.call(Box.add, -5), box.call(Box.crash)]
    calls += [box.call(Box.look) for _ in range(Box.mailbox)]
    await asyncio.gather(*calls, return_exceptions=True)
    held.clear()
    holding = asyncio.create_task(box.call(Box.hold))
    await until(lambda: held)
    with pytest.raises(CallTimeout):
        await box.within(0.01).call(Box.look)
    held["k"].set()
    await holding


def test_metrics(both_ways, taken):
    async def program(store):
        async with host(store, middleware=[metrics := Metrics()]) as node:
            await call_with_each_outcome(node)
            return {
                (sample.name, *sample.labels.values()): sample.value
                for family in metrics.collect()
                for sample in family.samples
                if sample.name.endswith(("_total", "_count"))
                and not re.search("seconds_total|loop|store", sample.name)
            }

    counts = both_ways(program)
    assert any("rejected" in key and n == 1 for key, n in counts.items())
    assert taken


def test_traces(both_ways, traces):
    async def program(store):
        before = len(traces.spans())
        async with host(store, middleware=traces.middleware) as node:
            with traces.span("request"):
                await call_with_each_outcome(node)
        spans = {span.context.span_id: span for span in traces.spans()[before:]}
        return Counter(
            (s.parent and spans[s.parent.span_id].name, s.name, s.status.status_code)
            for s in spans.values()
        )

    assert "request" in {parent for parent, *_ in both_ways(program)}


def test_callers_take_turns_and_let_the_loop_run(both_ways, taken):
    async def repeat(box):
        answers = []
        for _ in range(5):
            asyncio.get_running_loop().call_soon(answers.append, "loop")
            answers.append(await box.call(Box.add, 1))
        assert answers[::2] == ["loop"] * 5
        return answers[1::2]

    async def program(store):
        async with host(store) as node:
            return await asyncio.gather(*[repeat(node.entity(Box, k)) for k in "xxxy"])

    *rivals, lone = both_ways(program)
    assert rivals == [[*range(n, 16, 3)] for n in (1, 2, 3)]
    assert (lone, len(taken)) == ([1, 2, 3, 4, 5], 20)
