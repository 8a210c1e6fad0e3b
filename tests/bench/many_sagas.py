"""The longest wait of a call, while many sagas of its host are due together on PostgreSQL.

    python -m tests.bench.many_sagas [--sagas 10000] [--threshold 20000] [deadline] [retry] [children]

A wait is the CPU time that the host spends during one call to another entity. The table has the
longest one, the garbage collector's part of it, and the longest one without such parts.
SQL copies the rows of one saga, and a new host resumes them all.
"""

import argparse
import asyncio  # noqa: TID251
import gc
import logging
from datetime import UTC, datetime
from time import monotonic, process_time, time

from clusterkit import TaskRun, aio, call, saga
from tests.bench.parked import COPIED
from tests.store.postgres import Postgres, find_programs

LEAD = 0.003
"""Seconds for each saga to resume before the deadline."""

TRIES = 3


class Seen:
    """What the sagas of one host have done."""

    begun = ended = tries = 0
    deadline = 0.0


async def refuse() -> None:
    Seen.tries += 1
    raise ConnectionError


class Order(aio.DurableEntity[int], kind="order"):
    idle = 3600

    @call
    def add(self) -> None:
        self.state += 1

    @call
    async def begin(self, case: str, count: int) -> None:
        await self.work.start(case, count)

    @call
    async def cancel(self) -> None:
        await self.work.cancel()

    @saga(public=True, undo=False, grace=0)
    async def work(self, run: TaskRun, case: str, count: int) -> None:
        Seen.begun += 1
        if not Seen.deadline:  # the first host only stores it
            await asyncio.Future()
        elif case == "child":
            await run.sleep("rest", 3600)
        elif case == "deadline":
            await run.sleep("rest", datetime.fromtimestamp(Seen.deadline, UTC))
        elif case == "retry":
            await run.step("charge", refuse)
        else:
            refs = (self.node.entity(Order, f"child {n}") for n in range(count))
            await asyncio.gather(
                *(run.child(ref.name, ref, Order.work, "child", 0) for ref in refs)
            )

    @work.ended
    def ended(self, run: TaskRun) -> None:
        Seen.ended += 1


async def measure(node, label, is_over):
    collected, since, waits, began = 0.0, process_time(), [], monotonic()

    def note(phase, _):
        nonlocal collected, since
        if phase == "stop":
            collected += process_time() - since
        since = process_time()

    gc.callbacks.append(note)
    while not (waits and is_over()):
        used, before = process_time(), collected
        await node.entity(Order, "other").within(120).call(Order.add)
        await asyncio.sleep(0.005)
        waits.append((process_time() - used, collected - before))
    gc.callbacks.remove(note)
    cells = *max(waits), max(wait - part for wait, part in waits)
    row = " | ".join(f"{seconds * 1000:.0f}" for seconds in cells)
    print(f"| {label} | {monotonic() - began:.1f} | {row} |", flush=True)


async def play(server, case, count, lead):
    url = f"{server.url()}{'&' if '?' in server.url() else '?'}prefix={case}_"
    options = {"port": 0, "cookie": "bench", "entities": [Order], "store": url}
    Seen.deadline = 0.0
    async with aio.create_cluster("first", **options) as node:
        await node.entity(Order, "0").call(Order.begin, case, count)
    for table in () if case == "children" else ("state", "task"):
        server.execute(
            f"insert into {case}_{table} (kind, key, {COPIED[table]}) select kind, n, "
            f"{COPIED[table]} from {case}_{table}, generate_series(1, {count - 1}) n "
            "where kind = 'order' and key = '0'"
        )
    server.execute("analyze")
    Seen.begun = Seen.ended = Seen.tries = 0
    Seen.deadline = time() + 2 + count * lead
    async with aio.create_cluster("second", **options) as node:
        await measure(node, f"{case}: the starts", lambda: Seen.begun >= count)
        if case == "retry":
            await measure(node, case, lambda: Seen.tries >= TRIES * count)
        elif case == "deadline":
            assert time() < Seen.deadline, "the starts were too slow; raise --lead"
            await asyncio.sleep(Seen.deadline - time() - 0.2)
            await measure(node, case, lambda: Seen.ended >= count)
        else:
            await asyncio.gather(
                measure(node, "children: cancelled", lambda: Seen.ended >= count),
                node.entity(Order, "0").within(120).call(Order.cancel),
            )
        began, used = monotonic(), process_time()
    label = f"{case}: the shutdown, with {process_time() - used:.1f} s of CPU"
    print(f"| {label} | {monotonic() - began:.1f} | | | |", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--sagas", type=int, default=10_000)
    parser.add_argument("--lead", type=float, default=LEAD)
    parser.add_argument("--threshold", type=int, help="of the garbage collector")
    parser.add_argument("cases", nargs="*", default=["deadline", "retry"])
    options = parser.parse_args()
    if options.threshold:
        gc.set_threshold(options.threshold)
    logging.disable(logging.WARNING)
    print("| | seconds | longest wait, ms | collector's part | longest without it |")
    print("|---|---|---|---|---|")
    with Postgres(find_programs()) as server:
        for case in options.cases:
            asyncio.run(play(server, case, options.sagas, options.lead))
            gc.collect()


if __name__ == "__main__":
    main()
