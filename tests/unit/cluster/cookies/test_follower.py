"""A client follows its cookie file, and a damaged file does not lock it out."""

from __future__ import annotations

import threading
from contextlib import asynccontextmanager
from random import Random
from unittest.mock import Mock

import pytest
import trio

from clusterkit import create_client
from clusterkit.cluster.cookies import follower
from clusterkit.cluster.platform import Platform
from clusterkit.errors import NodeDown
from clusterkit.testing import MemoryNetwork
from tests.unit.nodes import in_place, on_network, platform_on, virtual
from tests.unit.servers import Sink
from tests.waiting import until

DAMAGES = {
    "missing": lambda file: file.unlink(),
    "empty": lambda file: file.write_text(""),
    "half a comment": lambda file: file.write_text("# step 2 o"),
    "half a cookie": lambda file: file.write_text("ne"),
    "zeros": lambda file: file.write_bytes(bytes(8)),
    "public": lambda file: file.chmod(0o644),
}


def swap(link, cookie):
    """Point a link to a new file, as tools for secrets do."""
    target = link.with_name(cookie)
    target.touch(0o600)
    target.write_text(cookie)
    link.unlink(missing_ok=True)
    link.symlink_to(target)


@pytest.fixture
def file(tmp_path):
    swap(tmp_path / "cookie", "old")
    return tmp_path / "cookie"


@asynccontextmanager
async def client_with(file):
    """Yield a client, and a function that calls a new run of its node."""
    network = MemoryNetwork(Random(0))

    async def reaches(cookie):
        async with on_network(network, "a", cookie=cookie, actors={"sink": Sink}):
            await trio.sleep(15)
            try:
                return await client.call("sink", "echo", 1) == 1
            except NodeDown:
                return False

    platform = platform_on(network, "web")
    async with create_client(
        "web", nodes=["a@a:7022"], cookie=file, platform=platform
    ) as client:
        assert await reaches("old")
        yield client, reaches


@pytest.mark.parametrize("damage", DAMAGES)
@virtual
async def test_a_client_outlasts_a_damaged_file_and_takes_the_next(
    file, damage, caplog
):
    async with client_with(file) as (_, reaches):
        DAMAGES[damage](file)
        assert await reaches("old")
        assert not await reaches("new")
        swap(file, "new")
        assert await reaches("new")
    assert caplog.text.count("cookies_not_reloaded") == (damage != "half a cookie")


@virtual
async def test_the_former_cookie_lasts_until_a_node_accepts_the_new_one(file):
    async with client_with(file) as (_, reaches):
        swap(file, "new")
        assert await reaches("old")
        assert await reaches("new")
        assert not await reaches("old")


@virtual
async def test_an_unchanged_file_does_not_undo_replace(file):
    async with client_with(file) as (client, reaches):
        await client.cookies.replace("new", force=True)
        assert not await reaches("old")
        assert await reaches("new")


async def test_cookies_that_no_node_has_accepted_do_not_pile_up(file):
    following = follower.CookieFollower([b"old"], file, in_place)
    for text in ("ne", "new"):
        file.write_text(text)
        await following.refresh()
    assert following.cookies == [b"new", b"old"]


async def test_a_file_system_that_hangs_holds_one_thread_and_no_dial(file, monkeypatch):
    over = threading.Event()
    read = Mock(side_effect=lambda _: over.wait())
    monkeypatch.setattr(follower, "parse_cookie_file", read)
    monkeypatch.setattr(follower, "READ_TIMEOUT", 0.3)
    following = follower.CookieFollower([b"old"], file, Platform().run_blocking)
    try:
        await following.refresh()
        await until(lambda: read.called)
        await following.refresh()
    finally:
        over.set()
    assert (following.cookies, read.call_count) == ([b"old"], 1)
