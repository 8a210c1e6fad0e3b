"""Pings: both ends ping a silent peer before they declare it dead."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest
import trio

from clusterkit.testing import MemoryNetwork
from clusterkit.wire.frame import HEADER
from clusterkit.wire.session import Session
from tests.unit.nodes import on_network, virtual

from .strangers import stranger


@pytest.mark.parametrize(
    ("dead_after", "pinged_after"), [(2.0, 1.5), (2.5, 1.75), (3.0, 2.0), (9.0, 2.0)]
)
@virtual
async def test_the_listener_pings_a_silent_dialer_in_time(dead_after, pinged_after):
    network = MemoryNetwork(Random(0))
    config = {"ping_after": 1.0, "dead_after": dead_after}
    async with on_network(network, "a", config=config) as a:
        async with stranger(network, "a") as silent:
            await silent.hello()
            await silent.prove()
            began = trio.current_time()
            ping = await silent.stream.receive()
            assert len(ping) > HEADER.size
            assert trio.current_time() - began == pytest.approx(pinged_after, abs=0.01)
            while await silent.stream.receive():
                pass
            assert trio.current_time() - began == pytest.approx(dead_after, abs=0.01)
        await trio.testing.wait_all_tasks_blocked()
        assert not a.kernel.is_connected("evil")


@pytest.mark.parametrize(
    ("role", "pause", "dead_after"),
    [("client", 1, 3), ("client", 30, 30), ("client", 2**62, 60), ("member", 30, 3)],
)
@virtual
async def test_only_a_client_can_ask_for_a_longer_silence(role, pause, dead_after):
    network = MemoryNetwork(Random(0))
    async with (
        on_network(network, "a", config={"ping_after": 1.0, "dead_after": 3.0}),
        stranger(network, "a", role=role) as silent,
    ):
        silent.dialer.me = replace(silent.dialer.me, pause=pause)
        await silent.hello()
        await silent.prove()
        began = trio.current_time()
        while await silent.stream.receive():
            pass
        assert trio.current_time() - began == pytest.approx(dead_after, abs=0.01)


@virtual
async def test_the_timers_of_an_idle_link_wake_only_to_ping(monkeypatch):
    woken = []
    on_time = Session.on_time

    def noted(session, now):
        alive = on_time(session, now)
        woken.append(session.has_work)
        return alive

    network = MemoryNetwork(Random(0))
    network.everywhere(delay=0.01)
    config = {"ping_after": 1.0, "dead_after": 3.0}
    async with (
        on_network(network, "a", config=config) as a,
        on_network(network, "b", config=config) as b,
    ):
        await a.kernel.connect(f"b@{b.kernel.address}")
        monkeypatch.setattr(Session, "on_time", noted)
        await trio.sleep(10.5)
        assert woken == [True] * 10
