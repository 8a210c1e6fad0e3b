"""A web server does not start if its host has another store than the cluster."""

import asyncio

import pytest
from starlette.applications import Starlette

from clusterkit import StatefulEntity, aio
from clusterkit.aio import web
from clusterkit.errors import ConfigError


class Tally(StatefulEntity[int], kind="tally"):
    pass


@pytest.mark.parametrize("run_in", ["loop", "thread"])
def test_a_web_server_with_another_store_fails_to_start(tmp_path, run_in):
    options = {"port": 0, "cookie": "a cookie for tests", "entities": [Tally]}

    async def main():
        async with aio.create_cluster("a", store=tmp_path / "a.db", **options) as a:
            options.update(store=tmp_path / "b.db", seeds=[a.address], run_in=run_in)
            with pytest.raises(ConfigError, match="a keeps the kind 'tally'"):
                async with web.lifespan("b", **options)(Starlette()):
                    pytest.fail("the server has started")

    asyncio.run(main())
