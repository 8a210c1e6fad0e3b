"""Parse and format addresses; check durations."""

from __future__ import annotations

from datetime import timedelta
from math import inf, nan

import pytest

from clusterkit.errors import ConfigError
from clusterkit.names import Address, NodeInfo, check_seconds


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("h:1", ("h", 1)),
        ("127.0.0.1:65535", ("127.0.0.1", 65535)),
        ("[::1]:7022", ("::1", 7022)),
        ("[fe80::1%eth0]:1", ("fe80::1%eth0", 1)),
    ],
)
def test_an_address_survives_parsing_and_formatting(text, address):
    assert Address.parse(text) == address
    assert str(Address.parse(text)) == text
    assert NodeInfo.parse(f"foo@{text}") == NodeInfo("foo", *address)


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [
        ("h", "h", 7),
        ("h:", "h", 7),
        ("h:1", "h", 1),
        ("[::1]", "::1", 7),
        ("[::1]:1", "::1", 1),
        ("::1", "::1", 7),
        ("::", "::", 7),
        ("fe80::1:7022", "fe80::1:7022", 7),
    ],
)
def test_the_port_is_optional_with_a_default(text, host, port):
    assert Address.parse(text, default_port=7) == (host, port)


@pytest.mark.parametrize(
    "text",
    [
        "",
        ":",
        ":1",
        "::1",
        "::1:7022",
        "h",
        "h:",
        "h:x",
        "h:-1",
        "h:0",
        "h:65536",
        "h:²",
        "[::1",
        "[::1]",
        "::1]:1",
        "[::1:1",
        "[[::1]]:1",
        "[]:1",
        "[::1]1",
        "h]:1",
        "[h:1",
        "h h:1",
        "a:b:1",
    ],
)
def test_an_invalid_address_is_refused(text):
    with pytest.raises(ConfigError):
        Address.parse(text)


@pytest.mark.parametrize(
    "text", ["", ":", ":1", "[::1", "::1]", "[]", "h:0", "[::1]1", "a:b:1", ":::::"]
)
def test_an_invalid_address_is_refused_even_with_a_default_port(text):
    with pytest.raises(ConfigError):
        Address.parse(text, default_port=7)


def test_the_error_for_an_ipv6_host_without_brackets_shows_them():
    with pytest.raises(ConfigError, match=r"\[::1\]"):
        Address.parse("::1:7022")


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("localhost", "LOCALHOST"),
        ("localhost", "127.0.0.1"),
        ("::1", "localhost"),
        ("::1", "0:0:0:0:0:0:0:1"),
        ("2001:DB8::1", "2001:db8:0:0::1"),
        ("::ffff:10.0.0.5", "10.0.0.5"),
        ("Node-1.example.org.", "node-1.example.org"),
    ],
)
def test_an_address_may_be_written_in_several_ways(one, other):
    assert Address(one, 7).is_same_as(Address(other, 7))
    assert Address(other, 7).is_same_as(Address(one, 7))
    assert not Address(one, 7).is_same_as(Address(other, 8))


@pytest.mark.parametrize(
    ("one", "other"),
    [("127.0.0.1", "::1"), ("127.0.0.2", "localhost"), ("a", "b"), ("a", "a.b")],
)
def test_different_hosts_are_not_taken_for_one(one, other):
    assert not Address(one, 7).is_same_as(Address(other, 7))


@pytest.mark.parametrize("value", [0, -1, nan, True, "5", None, timedelta(0)])
def test_what_is_no_duration_above_0_is_refused_by_name(value):
    with pytest.raises(ConfigError, match="pause must be a number of seconds above 0"):
        check_seconds(value, "pause")


@pytest.mark.parametrize("endless", [inf, 10**400], ids=["inf", "beyond a float"])
def test_a_duration_may_be_endless_unless_it_has_to_be_finite(endless):
    assert check_seconds(endless, "pause") == inf
    assert check_seconds(timedelta(minutes=1), "pause", finite=True) == 60
    with pytest.raises(ConfigError, match="above 0 or a timedelta, not"):
        check_seconds(endless, "pause", finite=True)
