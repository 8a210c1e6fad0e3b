"""The log line `draining`: which messages a shutdown still waits for."""

from __future__ import annotations

import logging

from clusterkit.node.shutdown import log_unsent
from tests.unit.nodes import alone, pair, virtual


def draining(caplog):
    lines = [record.getMessage() for record in caplog.records]
    return [line for line in lines if line.startswith("draining ")]


@virtual
async def test_nothing_is_logged_without_unsent_messages(caplog):
    caplog.set_level(logging.INFO)
    async with pair() as (a, _):
        await a.cast("nobody@b", "x")
        log_unsent(a.kernel, 10.0)
    assert draining(caplog) == []


@virtual
async def test_messages_to_unreachable_nodes_are_counted(caplog):
    caplog.set_level(logging.INFO)
    async with alone(config={"drain_timeout": 0.1}) as a:
        for _ in range(2):
            await a.cast("x@ghost@nowhere:1", "y")
        await a.cast("x@spirit@nowhere:2", "y")
        log_unsent(a.kernel, 10.0)
    (line,) = draining(caplog)
    assert line == (
        "draining messages=3 peers=ghost,spirit seconds=10 "
        "remedy='a second signal ends the node at once'"
    )
