"""Fixtures that the tests of this folder share."""

from __future__ import annotations

import pytest


@pytest.fixture(params=["sqlite", "postgresql"])
def url(request, tmp_path):
    if request.param == "sqlite":
        return str(tmp_path / "posts.db")
    return request.getfixturevalue("postgres_url")
