"""Work on other cores."""

import os

import clusterkit
from clusterkit import aio, blocking
from clusterkit.processes.children import CHILDREN
from tests.fronts.tour.visit import Needs


async def _check(node, pid):
    CHILDREN.stop_idle()
    assert pid != os.getpid()
    assert await node.call("counter", "where") == "counter@foo"


@Needs(apis=["trio"])
async def on_trio(node):
    await _check(node, await clusterkit.in_process(os.getpid))


@Needs(apis=["aio"])
async def on_asyncio(node):
    await _check(node, await aio.in_process(os.getpid))


@Needs(apis=["blocking"])
async def in_a_thread(node):
    await _check(node, blocking.in_process(os.getpid))
