"""Nodes with a real store."""

import os

import trio

from clusterkit import Config, create_cluster
from tests.marks import LONG

ROUNDS = int(os.environ.get("CLUSTERKIT_TEST_STORE_FAULTS") or LONG)


def node_with(store, name="a", *, timeout=30.0, roster=True, **options):
    """A node on loopback, with a time limit that a busy machine does not reach."""
    config = Config(store_timeout=timeout, roster=roster)
    return create_cluster(
        name, port=0, cookie="test", store=store, config=config, **options
    )


async def together(*awaitables):
    """Return the result or the exception of each, in order."""
    results = [None] * len(awaitables)

    async def run(n):
        try:
            results[n] = await awaitables[n]
        except Exception as error:
            results[n] = error

    async with trio.open_nursery() as nursery:
        for n in range(len(awaitables)):
            nursery.start_soon(run, n)
    return results
