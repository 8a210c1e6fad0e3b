"""Runs a node with beacons; prints its address, its ring and refused beacons.

    python lan_program.py NAME '{"options": "of Beacons"}'

It ends when its standard input is closed.
"""

import json
import sys

import trio

from clusterkit import create_cluster
from clusterkit.discovery import Beacons


async def print_changes(node):
    printed = None
    refused = {}
    while True:
        # Print a reason again when its count grows. It may have occurred before the
        # test step that a test waits for.
        for reason, count in node.discovery.refused.items():
            if count != refused.get(reason):
                print("refused", reason, flush=True)
        refused = dict(node.discovery.refused)
        now = sorted(member.id for member in node.ring.nodes())
        if now != printed:
            print("ring", *now, flush=True)
            printed = now
        await trio.sleep(0.02)


async def main(name, options):
    discover = Beacons(**json.loads(options))
    async with create_cluster(
        name, cookie="a cookie for other machines", discover=discover
    ) as node:
        print("at", node.address, flush=True)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(print_changes, node)
            await trio.to_thread.run_sync(sys.stdin.read)
            nursery.cancel_scope.cancel()


trio.run(main, *sys.argv[1:])
