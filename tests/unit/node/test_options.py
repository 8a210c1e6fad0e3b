"""Invalid options of `create_cluster` raise an error before anything is bound."""

from __future__ import annotations

from functools import partial

import pytest

from clusterkit import GenServer, create_cluster
from clusterkit.cluster.platform import Platform
from clusterkit.config import Config
from clusterkit.discovery import SeedFile
from clusterkit.errors import ConfigError, NameTaken
from clusterkit.names import Address
from clusterkit.net.tcp import TcpTransport, is_unspecified

WRONG = {
    "name": [("a b", "node name"), (None, "node name")],
    "host": [("", "host ''"), (5, "host 5"), ("*", "wildcard|host")],
    "discover": [("lan", "discover"), ([5], "discover"), (SeedFile, "discover")],
    "port": [(-1, "port"), ("7022", "port"), (70_000, "port")],
    "cookie": [
        ("", "empty"),
        (5, "text, bytes"),
        ([5], "not int"),
        ([], "empty"),
        (["good", None], "not NoneType"),
    ],
    "ring": [("", "ring name"), ("b d", "ring name"), (None, "ring name")],
    "actors": [
        ({"a": 5}, "'a' must be a GenServer class"),
        ({"_a": GenServer}, "actor name"),
        ({5: GenServer}, "actor name"),
        ([GenServer], "map names"),
    ],
    "seeds": [
        ("foo@127.0.0.1:7022", "list"),
        (5, "list"),
        ([5], "name@host:port"),
        (["foo"], "foo"),
    ],
    "state": [(5, "path"), ("", "path"), ("a\0b", "path"), (b"a", "path")],
    "advertise": [
        (5, "advertise"),
        ("", "host"),
        ("h:0", "port 0"),  # to advertise the bound port, leave it out
        ("0.0.0.0", "other nodes cannot dial"),
        ("0", "other nodes cannot dial"),
        ("[::0]:7022", "other nodes cannot dial"),
    ],
    "on_exit": [("leaves", "on_exit"), (True, "on_exit"), ([], "on_exit")],
    "rfactor": [
        (0, "rfactor=1 .* or create_client"),
        *[(n, "rfactor") for n in (-1, 1.5, True, 10**6)],
    ],
    "pfactor": [(n, "pfactor") for n in (-1, "2", True)],
    "config": [({}, "Config"), (5, "Config")],
}


class Unbindable(TcpTransport):
    async def listen(self, address):
        raise AssertionError("it was bound")


@pytest.mark.parametrize(
    ("option", "value", "text"),
    [(o, value, text) for o, cases in WRONG.items() for value, text in cases],
    ids=lambda value: repr(value)[:30],
)
async def test_an_invalid_option_raises_before_anything_is_bound(option, value, text):
    options = {"name": "a", "host": "127.0.0.1", "port": 0, "cookie": "monster"}
    options |= {"platform": Platform(transport=Unbindable()), option: value}
    with pytest.raises(ConfigError, match=text):
        async with create_cluster(**options):
            pass


async def test_an_actor_cannot_have_a_reserved_name():
    actors = {"command": GenServer}
    with pytest.raises(NameTaken, match="reserved for the node"):
        async with create_cluster("a", cookie="monster", actors=actors):
            pass


UNSPECIFIED = ["0.0.0.0", "0", "0x0", "0.0", "::", "::0", "0:0::0", "::ffff:0.0.0.0"]


@pytest.mark.parametrize("host", UNSPECIFIED)
async def test_every_spelling_of_a_wildcard_needs_an_advertised_address(host):
    assert is_unspecified(host)
    with pytest.raises(
        ConfigError, match=f"other nodes cannot dial {host}: .* advertise= "
    ):
        async with create_cluster("a", host, 0, cookie="monster"):
            pass


@pytest.mark.parametrize("host", ["127.0.0.1", "::1", "fe80::1%eth0", "0.example", "h"])
def test_other_addresses_are_no_wildcards(host):
    assert not is_unspecified(host)


class Everywhere(TcpTransport):
    """A machine whose name resolves to all of its addresses."""

    listeners: list = []

    async def listen(self, address):
        listener = await super().listen(Address("127.0.0.1", 0))
        listener.address = listener.address._replace(host="0.0.0.0")
        self.listeners.append(listener)
        return listener


async def test_a_name_that_resolves_to_a_wildcard_is_refused():
    platform = Platform(transport=Everywhere())
    with pytest.raises(ConfigError, match="wildcard"):
        async with create_cluster("a", "all", 0, cookie="x" * 16, platform=platform):
            pass
    (listener,) = Everywhere.listeners
    assert listener._sock.fileno() < 0  # closed


async def test_valid_options_are_accepted(tmp_path):
    async with create_cluster(
        "a",
        port=0,
        cookie=["new", b"old"],
        actors={"one": GenServer, "two": partial(GenServer), "three": GenServer()},
        seeds=iter(()),
        state=tmp_path / "a.state",
        advertise="localhost",
        on_exit="leave",
        pfactor=0,
        config=Config(),
    ) as node:
        assert node.address == f"a@localhost:{node.port}"


def test_the_repr_of_a_plan_does_not_show_the_cookies():
    from clusterkit.cluster.cookies.lookup import LoadedCookies
    from clusterkit.node.assembly import Plan

    assert Plan.__dataclass_fields__["secrets"].type == "LoadedCookies"
    assert "secret" not in repr(LoadedCookies([b"secret"]))
