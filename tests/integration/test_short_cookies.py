"""A node that other machines may reach refuses a cookie that they could guess."""

import pytest

from clusterkit import create_cluster, web
from clusterkit.cluster.platform import Platform
from clusterkit.errors import ConfigError
from clusterkit.net.tcp import TcpTransport
from clusterkit.node.startup_plan import planned
from tests.certificates import contexts

LONG, SHORT = "x" * 16, "y" * 15
EVERYWHERE = {"host": "0.0.0.0", "port": 0, "advertise": "127.0.0.1"}


def refused():
    return pytest.raises(ConfigError, match=r"at least 16 bytes.*cookie new")


def written(folder, text):
    (file := folder / "cookie").write_text(text)
    file.chmod(0o600)
    return file


class Deaf(TcpTransport):
    async def listen(self, address):
        raise AssertionError("the refusal comes too late")


@pytest.mark.parametrize(
    "place",
    [
        *({"host": h, "advertise": "127.0.0.1"} for h in ("0.0.0.0", "::", "0")),
        *({"host": h} for h in ("192.0.2.1", "2001:db8::1", "one.example")),
        {"advertise": "one.example"},
        {"discover": True, "advertise": "127.0.0.1"},
    ],
    ids=str,
)
async def test_beyond_loopback_nothing_is_bound_or_written(place, tmp_path):
    options = {"platform": Platform(transport=Deaf()), "store": tmp_path / "a.db"}
    with refused():
        async with create_cluster("a", cookie=SHORT, **place, **options):
            pass
    assert not any(tmp_path.iterdir())
    await planned(Platform(), name="a", cookie=LONG, **place)


@pytest.mark.parametrize("host", [None, "127.0.0.1", "127.8.9.1", "::1", "localhost"])
async def test_on_loopback_any_cookie_will_do(host):
    await planned(Platform(), name="a", host=host, cookie="x")


async def test_so_it_will_with_tls():
    async with create_cluster("a", cookie="x", tls=contexts("a"), **EVERYWHERE) as node:
        assert await node.cookies.replace(["x", "y"])


@pytest.mark.parametrize("source", ["argument", "variable", "file"])
@pytest.mark.parametrize(
    ("text", "is_long"),
    [
        (f"{SHORT}\n", False),
        (f'"{SHORT}"', False),
        (f"# the cookie of our shop\n{SHORT}", False),
        (f"# step 1 of 3\n{SHORT}\nmonster", False),
        (f"'{LONG}'\n", True),
        (f"# step 1 of 3\nmonster\n{LONG}", True),
        (f"# step 2 of 3\n{LONG}\nmonster", True),
    ],
)
async def test_only_the_secret_counts(source, text, is_long, tmp_path, monkeypatch):
    monkeypatch.setenv("CLUSTERKIT_COOKIE", text)
    cookie = {"argument": text, "file": written(tmp_path, text)}.get(source)
    plan = planned(Platform(), name="a", cookie=cookie, **EVERYWHERE)
    if is_long:
        await plan
    else:
        with refused():
            await plan


async def test_a_running_node_rotates_to_a_long_cookie_but_not_back(tmp_path):
    file = written(tmp_path, f"{SHORT}\n{LONG}\n")
    async with (
        create_cluster("a", cookie=file, **EVERYWHERE) as a,
        create_cluster("old", port=0, cookie=SHORT) as old,
    ):
        await old.meet(a.address)
        before = a.cookies.fingerprints()
        written(tmp_path, SHORT)
        with refused():
            await a.cookies.reload()
        with refused():
            await a.cookies.replace("monster", force=True)
        assert a.cookies.fingerprints() == before
        assert await a.cookies.replace([LONG, SHORT])
        assert await a.cookies.replace(LONG)
        assert await old.cookies.replace([SHORT, "monster"])


@pytest.mark.parametrize("url", ["http://a.example", "https://[2001:db8::1]/cluster"])
async def test_a_cluster_over_http_needs_a_long_cookie_even_with_https(url):
    with refused():
        async with web.create_http_cluster("a", url, cookie=SHORT):
            pass
    async with web.create_http_cluster("a", url, cookie=[SHORT, LONG]) as cluster:
        with refused():
            await cluster.cookies.replace(SHORT)
