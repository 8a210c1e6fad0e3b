"""`run_in`, which runs a test with its nodes in threads, and again in its loop."""

from functools import partial

import pytest

from clusterkit import aio
from tests.marks import some_long


@pytest.fixture(params=some_long(["thread", "loop"], "loop"))
def run_in(request, monkeypatch):
    """Set the default for the nodes and clients that a test creates."""
    for name in ("create_cluster", "create_client"):
        monkeypatch.setattr(
            aio, name, partial(getattr(aio, name), run_in=request.param)
        )
    return request.param
