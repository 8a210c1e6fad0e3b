"""Fixtures that the tests of this folder share."""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial

import pytest

from tests.durable.transactions.shops import Shop


@pytest.fixture
def shop(request):
    return Shop(request.param, request)


@pytest.fixture
def make_site(postgres):
    from tests.durable.transactions.django_site import Site

    with ExitStack() as stack:
        yield partial(Site, postgres, stack)
