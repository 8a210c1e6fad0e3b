"""What busy polling saves a single call, and what it costs in CPU time.

    .venv/bin/python tests/bench/polling.py [--rounds 7] [--rate 10000] [--seconds 2]

Each round runs two new nodes with polling, and then two without it. One node makes one
call after another, and then sends casts at an even rate. The share of a core is that of the
node that receives the casts. A cell has the median of the rounds, and their range.
"""

import argparse
import sys
from functools import partial
from time import perf_counter, process_time

import measure
import node_b
import trio
from measure import COOKIE, PAYLOAD
from processes import serving
from table import times, with_range
from workloads import Server

from clusterkit import Config, call, create_cluster


class Clocked(Server):
    @call
    def clocks(self):
        return process_time(), perf_counter()


async def client(port, config, rate, seconds):
    """Return the median call in microseconds, and the percent of a core that casts take."""
    peer = f"b@127.0.0.1:{port}"
    async with create_cluster("a", port=0, cookie=COOKIE, config=config) as node:
        await node.kernel.connect(peer)
        server = node.ref(Clocked, "srv", at=peer)
        calls = await measure.sequential(partial(server.call, Clocked.echo, PAYLOAD))
        used, began = await server.call(Clocked.clocks)
        start = perf_counter()
        for number in range(int(rate * seconds)):
            await server.cast(Clocked.inc, PAYLOAD)
            while perf_counter() < start + number / rate:  # a sleep is too coarse
                await trio.lowlevel.checkpoint()
        cpu, now = await server.call(Clocked.clocks)
    return calls["w1_p50_us"], 100 * (cpu - used) / (now - began)


def play(is_polling, options):
    command = [sys.executable, __file__, "--serve", "on" if is_polling else "off"]
    with serving(command) as port:
        config = Config(busy_poll=is_polling)
        return trio.run(client, port, config, options.rate, options.seconds)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--rate", type=int, default=10_000, help="casts a second")
    parser.add_argument("--seconds", type=float, default=2)
    parser.add_argument("--serve", choices=["on", "off"], help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.serve:
        config = Config(busy_poll=options.serve == "on")
        trio.run(partial(node_b.serve, {"srv": Clocked}, config=config))
        return
    rounds = [
        (play(True, options), play(False, options)) for _ in range(options.rounds)
    ]
    print("| | with polling | without | ratio |")
    print("|---|--:|--:|--:|")
    for index, label in enumerate(["a call, µs", "casts, % of a core"]):
        on, off = ([pair[side][index] for pair in rounds] for side in (0, 1))
        ratios = [a / b for a, b in zip(on, off, strict=True)]
        cells = label, with_range(on), with_range(off), with_range(ratios, times)
        print(f"| {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
