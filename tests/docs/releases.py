"""Runs the durable entities of a page as one release after another."""

from __future__ import annotations

from clusterkit import call


def opened(cls):
    """Return a subclass whose state a test can read and change."""

    class Opened(cls):
        @call
        def put(self, **fields):
            vars(self.state).update(fields)
            return vars(self.state)

    return Opened


async def release(sim, cls, *calls):
    """Run a release for some calls, each a key, a handler's name and its arguments."""
    node = await sim.start(f"host{sim.now:.6f}", entities=[cls], store="db")
    try:
        return [
            await node.entity(cls, key).call(getattr(cls, event), **arguments)
            for key, event, arguments in calls
        ]
    finally:
        await sim.stop(node.name)
