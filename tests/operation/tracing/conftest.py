"""A tracer that keeps its spans in memory."""

from __future__ import annotations

import logging

import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from clusterkit.tracing import Tracing
from tests.operation.metrics.actors import WORKER


class Traces:
    def __init__(self):
        provider, exporter = (
            TracerProvider(shutdown_on_exit=False),
            InMemorySpanExporter(),
        )
        provider.add_span_processor(SimpleSpanProcessor(exporter))
        self.provider = provider
        self.spans = exporter.get_finished_spans
        self.span = provider.get_tracer("test").start_as_current_span
        self.middleware = [Tracing(provider)]
        self.options = {"middleware": self.middleware, "actors": WORKER}

    def __getitem__(self, name):
        (span,) = (span for span in self.spans() if span.name == name)
        return span

    def parents(self):
        """Return the name of each span with that of its parent."""
        names = {span.context.span_id: span.name for span in self.spans()}
        return {(s.name, s.parent and names[s.parent.span_id]) for s in self.spans()}


@pytest.fixture
def traces():
    factory = logging.getLogRecordFactory()
    yield Traces()
    logging.setLogRecordFactory(factory)
