"""Fixtures of the tests of the protocol."""

from __future__ import annotations

import pytest

from clusterkit.wire import registration


@pytest.fixture
def own_names(monkeypatch):
    """Begin with no registered class."""
    monkeypatch.setattr(registration, "_registered", {})
    monkeypatch.setattr(registration, "_names", {})
