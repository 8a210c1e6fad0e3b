"""Fixtures that the tests of this folder share."""

from __future__ import annotations

import pytest

from tests.durable.transactions.shops import Shop


@pytest.fixture
def shop(request):
    return Shop(request.param, request)
