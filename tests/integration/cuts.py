"""Cuts real connections again and again, with settings that reconnect at once."""

from __future__ import annotations

import trio

FAST = {
    "ping_after": 0.1,
    "dead_after": 0.3,
    "backoff_first": 0.002,
    "backoff_cap": 0.01,
}


async def burn_fuses(wires, rng, cuts, reach):
    """Cut both wires again and again, each after a random number of bytes."""
    while sum(wire.cuts for wire in wires) < cuts:
        for wire in wires:
            if wire.fuse is None:
                wire.fuse = rng.randrange(1, reach)
        await trio.sleep(0.001)
