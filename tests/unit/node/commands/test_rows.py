"""Rows of the tables that the command server returns."""

from __future__ import annotations

import datetime as dt

from clusterkit import GenServer
from clusterkit.cluster.reserved_names import COMMAND
from clusterkit.errors import DecodeError
from clusterkit.node.commands.rows import actor_rows, state_rows
from tests.unit.nodes import alone, virtual
from tests.unit.servers import Counter


def rows(node):
    return {row["name"]: row for row in actor_rows(node._runtime.registry, COMMAND)}


@virtual
async def test_the_row_of_an_actor_names_its_handlers():
    async with alone(actors={"counter": Counter}) as a:
        row = rows(a)["counter"]
        assert (row["call"], row["cast"]) == (["add"], ["reset"])
        assert (row["type"], row["state"], row["handled"]) == ("Counter", "running", 0)
        assert rows(a)["command"]["call"] == []


@virtual
async def test_handlers_that_were_added_to_an_instance_are_named_too():
    server = GenServer()
    server.on_call("hello")(Counter.add.handler.function)
    async with alone() as a:
        await a.start("greeter", server)
        assert rows(a)["greeter"]["call"] == ["hello"]


@virtual
async def test_the_number_of_named_handlers_is_bounded(monkeypatch):
    monkeypatch.setattr("clusterkit.node.commands.rows.MAX_ACTORS", 2)
    async with alone(actors={"first": Counter, "second": Counter}) as a:
        await a.start("third", Counter)
        assert [bool(rows(a)[n]["call"]) for n in ("first", "second", "third")] == [
            True,
            True,
            False,
        ]
    monkeypatch.setattr("clusterkit.node.commands.rows.MAX_HANDLERS", 0)
    async with alone(actors={"first": Counter}) as a:
        assert rows(a)["first"]["call"] == []


class State:
    """Has the methods of `node.state` that `state_rows` calls."""

    def __init__(self, **keys):
        self._keys = keys

    def keys(self, peer):
        return tuple(self._keys[peer])

    def value(self, peer, key):
        value = self._keys[peer][key]
        if isinstance(value, Exception):
            raise value
        return value


def test_published_values_become_json():
    state = State(foo={"at": dt.date(2026, 1, 2), "n": 1}, bar={})
    both = {"foo": {"at": "2026-01-02", "n": 1}, "bar": {}}
    assert state_rows(lambda value: value, state, ("foo", "bar")) == both
    assert state_rows(lambda value: value, state, ("bar",)) == {"bar": {}}


def test_a_value_that_cannot_be_decoded_or_shown_becomes_an_error():
    state = State(foo={"bad": DecodeError("of a class"), "odd": object(), "good": 1})
    row = state_rows(lambda value: value, state, ("foo",))["foo"]
    assert row["bad"] == {"error": "of a class"}
    assert "error" in row["odd"]
    assert row["good"] == 1
