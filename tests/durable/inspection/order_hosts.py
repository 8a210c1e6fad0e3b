"""Simulated hosts of indexed orders, and a query for them."""

import trio

from tests.durable.inspection.orders import Order


async def host(sim, name="a", cls=Order, **options):
    seeds = [node.address for node in sim.nodes.values()]
    node = await sim.start(name, entities=[cls], store="db", seeds=seeds, **options)
    if seeds:
        await sim.converged()
        await trio.sleep(1)  # for the announcements of kinds
    return node


QUERY = {"where": {"user": b'"ann"'}, "order": None, "descending": False}
QUERY |= {"after": None, "limit": 1, "room": 10_000}
