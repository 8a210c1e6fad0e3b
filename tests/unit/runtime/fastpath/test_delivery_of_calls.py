"""The calls of a frame are delivered alike with and without the shortcut."""

from __future__ import annotations

from random import Random

import pytest
import trio

from clusterkit import GenServer, shortcuts
from clusterkit.wire import messages as m
from tests.unit.nodes import pair, virtual

ACTORS = "x", "y"
LIMITS = {
    "none": {},
    "inbound_calls": {"inbound_calls": 12},
    "mailbox_bytes": {"mailbox_bytes": 2**16},
}


class Roomy(GenServer):
    async def handle_call(self, event, args, kwargs):
        return None

    async def handle_cast(self, event, args, kwargs):
        return None


class Tight(Roomy):
    mailbox = 4


def random_frame(rng):
    """Return mostly calls. A few repeat an id, or go to an actor that does not exist."""
    records = []
    for _ in range(rng.randint(1, 6)):
        actor = rng.choices([*ACTORS, "nobody"], [9, 9, 1])[0]
        number, budget = rng.randrange(40), rng.choice([0, -1, 1500])
        call = [m.CALL, actor, "do", [], None, number, budget]
        others = [m.CAST, actor, "do", [], None], [m.CANCEL, number]
        records += rng.choices([call, *others], [12, 1, 1])
    return records


async def outcome(seed, limits):
    """Deliver some frames; return the mailboxes, the open calls and the answers after each."""
    rng, seen = Random(seed), []
    async with pair(actors={"x": Roomy, "y": Tight}, config=limits) as (a, b):
        await a.call("x@b", "do")
        await trio.sleep(0.1)
        (peer,) = b.kernel.all_peers()
        runtime = b._runtime
        mailboxes = [runtime.registry.get(name).mailbox for name in ACTORS]
        for name in ACTORS:
            runtime.registry.get(name).pause()
        for _ in range(10):
            records, now = random_frame(rng), runtime.now()
            runtime.inbound.deliver(peer, records, 20_000 * len(records))
            queued = [
                (record[: m.BUDGET], size, round(deadline - now, 6))
                for mailbox in mailboxes
                for record, _, size, deadline in mailbox.queue
            ]
            opened = [record[: m.BUDGET] for record in peer.open_calls.values()]
            seen.append((queued, opened, [*peer.outbox.queue]))
    return seen


@pytest.mark.parametrize("limits", LIMITS.values(), ids=LIMITS)
@pytest.mark.parametrize("seed", range(3))
@virtual
async def test_the_same_calls_are_queued_and_refused(monkeypatch, seed, limits):
    monkeypatch.setenv(shortcuts.VARIABLE, "")
    quickly = await outcome(seed, limits)
    monkeypatch.setenv(shortcuts.VARIABLE, "deliver_calls")
    assert await outcome(seed, limits) == quickly
    assert quickly[-1][1]
