"""The normal form of base URLs, and entries of master lists."""

from __future__ import annotations

import pytest
from hypothesis import given, strategies as st

from clusterkit.errors import ConfigError
from clusterkit.httpcluster.node_url import (
    MAX_URL,
    HttpNodeInfo,
    origin_of,
    read_node,
    read_url,
)


@pytest.mark.parametrize(
    ("url", "normal"),
    [
        ("http://a", "http://a"),
        ("http://a/", "http://a"),
        ("HTTPS://A.Example:443/x/", "https://a.example/x"),
        ("http://a:80/x//", "http://a/x"),
        ("http://a:8022", "http://a:8022"),
        ("https://a:80", "https://a:80"),
        ("http://[::1]:8022/x", "http://[::1]:8022/x"),
        ("http://10.0.0.1/X%20y", "http://10.0.0.1/X%20y"),
    ],
)
def test_a_url_is_brought_into_its_normal_form(url, normal):
    assert read_url(url) == normal
    assert read_url(normal) == normal


@pytest.mark.parametrize(
    "url",
    [
        "",
        "a",
        "//a",
        "http://",
        "http:///x",
        "file:///etc/passwd",
        "gopher://a",
        "http://u@a",
        "http://u:p@a",
        "http://@a",
        "http://a?",
        "http://a?x",
        "http://a#",
        "http://a:x",
        "http://a:70000",
        "http://a:0",
        "http://[::1",
        "http://a\\b",
        "http://a\r\nx: y",
        "http://ä",
        "http://a/<b>",
        "http://a/x/../y",
        "http://a/..",
        "http://a/./x",
        "http://a/" + "x" * MAX_URL,
        None,
        b"http://a",
        ["http://a"],
    ],
    ids=repr,
)
def test_an_invalid_base_url_is_refused(url):
    with pytest.raises(ConfigError):
        read_url(url)


@given(st.text(max_size=100) | st.from_regex(r"https?://[a-z@:/?#\[\].0-9]{0,30}"))
def test_any_text_is_normalised_or_refused(text):
    try:
        url = read_url(text)
    except ConfigError:
        return
    assert read_url(url) == url
    assert not url.endswith("/")
    assert url.startswith(origin_of(url))


def test_an_entry_of_a_list_is_a_url_with_or_without_a_name():
    assert read_node("http://a/") == HttpNodeInfo("", "http://a")
    node = read_node({"id": "foo", "url": "http://a:1/", "seen": 5, "more": []})
    assert node == HttpNodeInfo("foo", "http://a:1")
    assert (node.host, str(node)) == ("a", "http://a:1")
    assert read_node(node.to_json()) == node
    for entry in (
        None,
        {},
        {"id": "foo"},
        {"id": "?", "url": "http://a"},
        5,
        "foo@a:1",
    ):
        with pytest.raises(ConfigError):
            read_node(entry)
