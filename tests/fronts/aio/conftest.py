"""Fixtures for programs on asyncio: where nodes run, and which calls take the shortcut."""

from functools import partial

import pytest

from clusterkit import aio, shortcuts
from clusterkit.runtime.fastpath.durable import DurableSender
from tests.fronts.aio.boxes import held


@pytest.fixture(params=["thread", "loop"])
def run_in(request, monkeypatch):
    """Set the default for the nodes and clients that a test creates."""
    for name in ("create_cluster", "create_client"):
        monkeypatch.setattr(
            aio, name, partial(getattr(aio, name), run_in=request.param)
        )
    return request.param


@pytest.fixture
def taken(monkeypatch):
    """The events of the calls that have taken the shortcut."""
    events, queue = [], DurableSender.queue_first_try

    def noting(*args, **kwargs):
        if (first := queue(*args, **kwargs)) is not None:
            events.append(first.event)
        return first

    held.clear()
    monkeypatch.delenv(shortcuts.VARIABLE, raising=False)
    monkeypatch.setattr(DurableSender, "queue_first_try", noting)
    return events
