"""Simulated tests whose body is written for asyncio.

The body runs in an asyncio loop of its own, in virtual time. No fault of a node affects that
loop. Everything else is as in `clusterkit.testing`.
"""

from clusterkit.testing.aio.runner import simulate as simulate, simulated as simulated
from clusterkit.testing.aio.sim import AioSimulation as AioSimulation
