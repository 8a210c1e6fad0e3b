"""OpenTelemetry's instrumentation of psycopg traces a program's SQL, and not the store's."""

import psycopg
import pytest
import trio

from clusterkit import DurableEntity, call
from tests.store.nodes import node_with

instrumentation = pytest.importorskip(
    "opentelemetry.instrumentation.psycopg", reason="needs the extra `frameworks`"
)


@pytest.fixture
def instrumented(traces, monkeypatch):
    for cls in (psycopg.Connection, psycopg.AsyncConnection):  # restore them exactly
        monkeypatch.setattr(cls, "connect", vars(cls)["connect"])
    instrumentor = instrumentation.PsycopgInstrumentor()
    instrumentor.instrument(tracer_provider=traces.provider)
    yield traces
    instrumentor.uninstrument()


async def test_the_store_works_after_the_instrumentation_has_ended(
    instrumented, postgres_url
):
    instrumentor = instrumentation.PsycopgInstrumentor()
    for change in (instrumentor.uninstrument, instrumentor.instrument):
        change()
        async with node_with(postgres_url) as node:
            assert await node.store.load("k", "a") == (0, None)


@pytest.mark.parametrize("store", ["postgres_url", "pgbouncer_url"])
def test_a_host_makes_no_traces_of_its_own(request, own_names, store):
    class Cart(DurableEntity[int], kind="cart"):
        @call
        def add(self) -> None:
            self.state += 1

    async def main():
        async with node_with(url, entities=[Cart]) as node:
            await node.entity(Cart, "a").call(Cart.add)
            database = node.store.database()
            for _ in range(2):  # polls of the idle host
                before = database.answered_at
                while database.answered_at == before:
                    await trio.sleep(0.01)

    url = request.getfixturevalue(store)
    traces = request.getfixturevalue("instrumented")
    trio.run(main)
    assert [span.name for span in traces.spans()] == []
    with psycopg.connect(url.partition("&prefix")[0]) as own:
        own.execute("select 1")
    assert len(traces.spans()) == 1
