"""`entities` and `top` name a host that waits."""

import pytest

from tests.durable.roster.apps import Idler
from tests.waiting import eventually


@pytest.fixture
async def stray(start_node, tmp_path):
    """Yield a healthy host, and the line about a second one with a wrong cookie."""
    host = {"entities": [Idler], "store": tmp_path / "app.db"}
    async with (
        start_node("a", **host) as a,
        start_node("c", cookie="a wrong one", **host) as c,
    ):
        await eventually(lambda: a._optional.waits(of_others=True))
        yield a, f"{c.address} waits for {a.address} (cookie): a refused the cookie"


async def test_the_healthy_host_names_one_with_a_wrong_cookie(cli, stray, monkeypatch):
    monkeypatch.setenv("COLUMNS", "200")
    a, line = stray
    assert line in (await cli("-p", a.port, "entities", terminal=True)).out
    assert line in (await cli("-p", a.port, "top", "--once", terminal=True)).out
    [member] = (await cli("-p", a.port, "top", "--json")).data["members"]
    [wait] = (await cli("-p", a.port, "entities", "export")).data["waits"]
    assert member["report"]["waits"] == [wait]
    assert (wait["peer"], wait["kinds"]) == (a.address, ["export"])
