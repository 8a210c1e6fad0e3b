"""Each try of a step or an update has a span."""

from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.sampling import TraceIdRatioBased
from opentelemetry.trace import StatusCode

from clusterkit import Rejected
from clusterkit.tracing import Tracing
from tests.durable.tasks.sagas import STORE, Saga, events, on_both_loops, once


async def play(sim, saga, middleware):
    options = {"entities": [saga.cls], "store": STORE, "middleware": middleware}
    saga.node = await sim.start("a", **options)
    await saga.call("begin")
    await sim.skip(120)


def tries(traces):
    return [span for span in traces.spans() if "clusterkit.step" in span.attributes]


@on_both_loops
@once
async def test_each_try_has_one_span(sim, traces, loop):
    async def charge() -> None:
        with traces.span("http"):
            await saga.effect("charge")
        if len(saga.calls) == 1:
            raise OSError("down")

    def refuse() -> None:
        raise Rejected("no")

    async def script(order, run):
        await run.step("charge", charge)
        await run.until("item", lambda: order.state.items, timeout=60)
        await run.update("close", refuse)

    saga = Saga(script, loop)
    await play(sim, saga, traces.middleware)
    keys = "clusterkit.step", "clusterkit.try", "clusterkit.outcome"
    assert [(s.name, *map(s.attributes.get, keys)) for s in tries(traces)] == [
        ("step Order.work", "charge", 1, "error"),
        ("step Order.work", "charge", 2, None),
        ("update Order.work", "close", 1, "rejected"),
    ]
    first, *others = tries(traces)
    assert "down" in first.status.description
    assert {span.status.status_code for span in others} == {StatusCode.UNSET}
    assert {span.parent for span in tries(traces)} == {None}
    assert ("http", "step Order.work") in traces.parents()


@once
async def test_a_secret_task_shows_no_text_of_an_error(sim, traces):
    text = "hunter2"

    def leak() -> None:
        raise OSError(text)

    saga = Saga(lambda _, run: run.step("leak", leak, tries=1), secret=True)
    await play(sim, saga, traces.middleware)
    [span] = tries(traces)
    assert span.attributes["error.type"] == "OSError"
    assert text not in span.to_json()


@once
async def test_a_broken_tracer_fails_no_step(sim, traces, caplog):
    class Broken(TraceIdRatioBased):
        def should_sample(self, parent, trace_id, name, *args, **kwargs):
            if name.startswith("step"):
                raise OSError
            return super().should_sample(parent, trace_id, name, *args, **kwargs)

    provider = TracerProvider(Broken(1), shutdown_on_exit=False)
    saga = Saga(lambda _, run: run.step("charge", saga.effect, "charge"))
    await play(sim, saga, [Tracing(provider)])
    assert saga.calls == [run.result for run in saga.ends] == ["charge"]
    assert events(caplog, "middleware_failed")
