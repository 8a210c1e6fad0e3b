"""Takes one figure for each line of the standard input: a case, an interface and a size.

Each figure comes from a fork of this process, which saves the time of the imports.
"""

import gc
import multiprocessing
import sys
from contextlib import AsyncExitStack, ExitStack, contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import trio
from measure import emit
from processes import Failed

from clusterkit import create_cluster

from . import CASES
from .harness import NODE, PATIENCE, Bench, Peer

FORK = multiprocessing.get_context("fork")


@contextmanager
def forked(function):
    """Run `function(report)` in a new process during the block; yield what it reports."""
    ours, theirs = FORK.Pipe(duplex=False)
    process = FORK.Process(target=function, args=[theirs.send])
    process.start()
    theirs.close()
    try:
        if not ours.poll(PATIENCE):
            raise Failed(f"no result after {PATIENCE} s")
        yield ours.recv()
    except EOFError:
        raise Failed("it has ended without a result") from None
    finally:
        process.kill()
        process.join()


async def serve(count, report):
    """Run the other nodes, and report the address of the first."""

    async def ignore(message):
        pass

    async with AsyncExitStack() as stack:
        create = partial(create_cluster, actors={"peer": Peer}, **NODE)
        blocks = [create(f"peer{number}") for number in range(count)]
        first, *others = [await stack.enter_async_context(block) for block in blocks]
        first.channels.join("orders", ignore)
        for other in others:
            await other.meet(first.address, timeout=PATIENCE)
        gc.freeze()
        report(first.address)
        await trio.sleep_forever()


def figure(case, interface, size):
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory()))
        count, address = size if case.peers == "size" else case.peers, None
        if count:
            address = stack.enter_context(forked(partial(trio.run, serve, count)))
        bench = partial(Bench, interface, folder, address, count)
        return stack.enter_context(forked(lambda to: bench(to).run(case.run, size)))


async def warm_up(bench, size):
    """Let a node import what it needs, so that not every fork has to."""
    await bench.start(has_store=True)


with TemporaryDirectory() as scratch:
    Bench("loop", Path(scratch), None, 0, None).run(warm_up, 0)
gc.collect()
gc.freeze()
for line in sys.stdin:
    name, interface, size = line.split()
    try:
        emit({"us": figure(CASES[name], interface, int(size))})
    except Failed as reason:
        emit({"error": str(reason)})
