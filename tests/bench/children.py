"""What a supervisor costs for each child, with few children and with many.

    python -m tests.bench.children [--few 1000] [--many 100000]

A supervisor starts its children, one crash restarts what its strategy says, and it stops.
The table has the CPU time for each child. The garbage collector is off, since its cost
grows with the heap of any program.
"""

import argparse
import gc
import logging
from time import process_time

import trio

from clusterkit import GenServer, Supervisor, cast
from tests.unit.nodes import alone, virtual

CASES = [
    ("one_for_one", False),
    ("one_for_one", True),
    ("rest_for_one", False),
    ("one_for_all", True),
]


def life(order, together, count, meter):
    """Return how much `meter` grows for each child in the life of a supervisor."""
    begun, spent, restarted = [], [], trio.Event()
    restarts = 1 if order == "one_for_one" else count

    class Child(GenServer):
        async def init(self):
            begun.append(self.name)
            if len(begun) == count + restarts:
                restarted.set()

        @cast
        def crash(self):
            raise ValueError("as planned")

    class Pool(Supervisor, stop_together=together):
        strategy = order

        async def init(self):
            for _ in range(count):
                await self.start_child(None, Child)

    @virtual
    async def run():
        async with alone() as node:
            before = meter()
            await node.start("pool", Pool)
            await node.cast(begun[0], "crash")
            await restarted.wait()
            await node.stop("pool")
            spent.append(meter() - before)

    run()
    return spent[0] / count


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--few", type=int, default=1000)
    parser.add_argument("--many", type=int, default=100_000)
    options = parser.parse_args()
    logging.disable()
    gc.disable()
    print(f"| strategy | together | µs at {options.few} | at {options.many} | ratio |")
    print("|---|---|---|---|---|")
    for case in CASES:
        few, many = (life(*case, n, process_time) for n in (options.few, options.many))
        cells = [*case, f"{few * 1e6:.0f}", f"{many * 1e6:.0f}", f"{many / few:.2f}"]
        print("|", " | ".join(map(str, cells)), "|", flush=True)
        gc.collect()


if __name__ == "__main__":
    main()
