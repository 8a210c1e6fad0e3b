"""A parent and its children share a trace."""

import pytest

from tests.durable.tasks.families import Family
from tests.durable.tasks.sagas import on_both_loops, once


@on_both_loops
@pytest.mark.parametrize("delay", [0, 8])
@once
async def test_a_family_has_one_trace_across_restarts(sim, traces, loop, delay):
    async def job(entity, run, number):
        await run.sleep("nap", 8)
        await run.step(f"s{number}", family.effect, "")
        return await family.child(entity, run, 3) if number == 2 else 0

    async def script(entity, run):
        await run.sleep("delay", delay)
        await family.child(entity, run, 1)
        await family.child(entity, run, 2)

    family = Family(script, job, loop)
    await family.start(sim, middleware=traces.middleware)
    await family.parked()
    await family.kill()
    await family.end(60)
    spans = {span.context.span_id: span for span in traces.spans()}
    steps = {span.attributes.get("clusterkit.step"): span for span in spans.values()}

    def path(span):
        above = path(spans[span.parent.span_id]) if span.parent else []
        return [*above, span.attributes.get("clusterkit.step", span.name)]

    root = ["c1"] if delay else ["call begin", "Order.begin"]
    assert path(steps["s3"]) == [*root, "c2", "cast work", "c3", "cast work", "s3"]
    assert steps["s1"].context.trace_id == steps["s3"].context.trace_id
    assert steps["c2"].name == "child Order.work"
