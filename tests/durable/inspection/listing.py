"""A tool in the simulator, for the tests of `reminders`, `jobs` and `locks`."""

import shlex

from clusterkit.cli.client import Destination, open_client
from clusterkit.cli.output.render import CommandResult, render
from clusterkit.cli.parsing.parser import parse_line
from clusterkit.inspection.requester import Requester
from clusterkit.inspection.sender import ask
from clusterkit.names import Address

DB = "app.db"


async def typed(sim, line, *, at="a", timeout=5.0):
    """Return the result of a line that is typed at a node."""
    request, node = parse_line(shlex.split(line)), sim.nodes[at]
    to = Destination(
        address=Address(node.host, node.port),
        cookies=(b"simulated",),
        transport=sim.network.host("tool"),
    )
    async with open_client(to) as client:
        return await client.ask(request.command, request.values, timeout)


async def shown(sim, line, **options):
    """Return what a terminal shows for a line."""
    view = parse_line(shlex.split(line)).command.view
    return render(view, CommandResult(data=await typed(sim, line, **options)))


async def start(sim, name, **options):
    """Start a node with the store, in the ring of the node a."""
    node = await sim.start(name, store=DB, disk=True, **options)
    if name != "a":
        await node.meet(sim.nodes["a"].address)
        await sim.converged()
    return node


async def show(node, name, at=None):
    tool = Requester("tool-1", "tool", {})
    return await ask(node._runtime, "show", name, requester=tool, node=at or node.name)
