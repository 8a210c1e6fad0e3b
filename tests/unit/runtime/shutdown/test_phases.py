"""The fate of each message in each phase, and the order in which a node passes the phases."""

from __future__ import annotations

from itertools import product
from typing import get_args

import pytest
import trio

from clusterkit import GenServer, cast
from clusterkit.runtime.shutdown.machine import ShutdownMachine
from clusterkit.runtime.shutdown.phases import Fate, Phase, Receiver, Sort, fate
from clusterkit.testing import simulate

OWN_NEW_WORK = {
    # to a receiver that is: open, working, stopping
    Phase.CLOSING: "admit admit hold",
    Phase.QUIETING: "admit hold hold",
    Phase.STALLED: "admit admit hold",
    Phase.STOPPING: "admit admit hold",
    Phase.LEAVING: "admit admit hold",
}

OF_PEERS = {
    # with the fate of earlier casts, to a receiver that is: open, working, stopping, stopped
    ("peer's cast", "admit"): "admit hold hold return",
    ("peer's cast", "hold"): "hold hold hold return",
    ("peer's cast", "return"): "return return return return",
    ("stranded cast", "admit"): "admit admit admit admit",
    ("stranded cast", "hold"): "admit admit admit admit",
    ("stranded cast", "return"): "hold hold hold hold",
    ("peer's call", "admit"): "admit admit refuse refuse",
    ("peer's call", "hold"): "refuse refuse refuse refuse",
    ("peer's call", "return"): "refuse refuse refuse refuse",
}


@pytest.mark.parametrize("phase", [p for p in Phase if p not in OWN_NEW_WORK])
def test_everything_enters_until_the_door_closes(phase):
    cases = product(get_args(Sort), get_args(Receiver), get_args(Fate))
    assert {fate(phase, *case) for case in cases} == {"admit"}


@pytest.mark.parametrize("phase", OWN_NEW_WORK)
def test_own_new_work_waits_while_it_would_prolong_the_shutdown(phase):
    found = [fate(phase, "own new work", r) for r in ("open", "working", "stopping")]
    assert found == OWN_NEW_WORK[phase].split()


@pytest.mark.parametrize(("sort", "earlier"), OF_PEERS)
def test_a_peer_meets_the_same_door_in_each_later_phase(sort, earlier):
    for phase in OWN_NEW_WORK:
        found = [fate(phase, sort, r, earlier) for r in get_args(Receiver)]
        assert found == OF_PEERS[sort, earlier].split()


def test_a_node_with_a_hanging_handler_passes_each_phase_on_time(monkeypatch):
    entered = {}

    class Hanging(GenServer):
        @cast
        async def hang(self):
            await trio.sleep_forever()

    def note(machine, name, value):
        vars(machine)[name] = value
        if hasattr(machine, "phase"):
            entered.setdefault(machine.phase, trio.current_time())

    async def program(sim):
        node = await sim.start("a", actors={"x": Hanging})
        await node.cast("x", "hang")
        await sim.stop("a")

    monkeypatch.setattr(ShutdownMachine, "__setattr__", note)
    simulate(program)
    assert list(entered) == list(Phase)
    times = [at - entered[Phase.FINISHING] for at in entered.values()]
    assert times[2:] == pytest.approx([0, 0, 3.5, 9, 13.8], abs=0.11)
