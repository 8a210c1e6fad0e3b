"""The trials of the shop as a user's tests; `test_libraries.py` runs pytest on them."""

import pytest
import pytest_asyncio

from tests.fronts.aio import shop


@pytest_asyncio.fixture
async def node():
    async with shop.libraries(), shop.shop() as node:
        yield node


@pytest.mark.asyncio
@pytest.mark.parametrize("name", shop.TRIALS)
async def test_trial(node, name):
    await shop.try_out(node, name)
