"""The fixture that runs a test for each way of discovery."""

from __future__ import annotations

import pytest

from .directory import WAYS, Directory


@pytest.fixture(params=WAYS)
def directory(request, tmp_path, monkeypatch):
    """Return a `Directory`, one for each way in which nodes can find each other."""
    return Directory(request.param, tmp_path / "seeds", monkeypatch)
