"""`entities` and `top` name a host that waits, and still work with 0.8.0."""

import pytest

from tests.durable.roster.apps import Idler
from tests.store.fixtures import release_or_skip
from tests.waiting import eventually

WITHOUT_WAITS = "3191d280"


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


async def test_the_tool_of_0_8_0_ignores_waits(program, stray, monkeypatch, home):
    monkeypatch.setenv("PYTHONPATH", str(release_or_skip(WITHOUT_WAITS)))
    ran = await program("-p", stray[0].port, "top", "--once", cwd=home)
    assert (ran.status, "export/*" in ran.out, "waits" in ran.out) == (0, True, False)


async def test_a_node_of_0_8_0_reports_no_waits(cli, foo, process, monkeypatch, home):
    monkeypatch.setenv("PYTHONPATH", str(release_or_skip(WITHOUT_WAITS)))
    monkeypatch.chdir(home)
    with process("run", "old", "--port", 0, "--rfactor", 3) as old:
        old.read_line()
        await foo.meet(f"old@127.0.0.1:{old.port}")
        assert "waits" not in (await cli("-p", old.port, "entities")).data
        assert (await cli("-p", foo.port, "entities")).data["waits"] == []
        for port in (old.port, foo.port):
            assert (await cli("-p", port, "entities", terminal=True)).status == 0
            members = (await cli("-p", port, "top", "--json")).data["members"]
            assert not any("invalid" in member["problem"] for member in members)
