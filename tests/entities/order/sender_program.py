"""A process that casts rising numbers to some entities, until its input ends.

    python sender_program.py FRONT ROLE ADDRESS...

It prints a line when it has begun, and at its end the number of its rounds.
"""

import asyncio  # noqa: TID251 - one of the fronts
import sys
import threading
import time

import trio

import clusterkit
from clusterkit import aio, blocking

KEYS = [f"k{n}" for n in range(12)]
PAUSE = 0.02


def connect(module, front, role, addresses):
    name = f"{front}-{role}"
    options = {"run_in": front.removeprefix("asyncio_")} if module is aio else {}
    if role == "client":
        return module.create_client(name, nodes=addresses, **options)
    return module.create_cluster(name, "127.0.0.1", 0, seeds=addresses, **options)


def rounds():
    """Yield the number of each round; tell the test when the first one has been sent."""
    reader = threading.Thread(target=sys.stdin.read, daemon=True)
    reader.start()
    number = 0
    while reader.is_alive():
        yield number
        if not number:
            print("begun", flush=True)  # noqa: T201
        number += 1
    print(number, flush=True)  # noqa: T201


async def send(module, sleep, *where):
    async with connect(module, *where) as node:
        await node.call("trail/k0", "read", timeout=60)
        for number in rounds():
            for key in KEYS:
                await node.cast(f"trail/{key}", "put", "-".join(where[:2]), number)
            await sleep(PAUSE)


def send_from_thread(*where):
    with connect(blocking, *where) as node:
        node.call("trail/k0", "read", timeout=60)
        for number in rounds():
            for key in KEYS:
                node.cast(f"trail/{key}", "put", "-".join(where[:2]), number)
            time.sleep(PAUSE)  # noqa: TID251 - blocking code


def main(front, role, *addresses):
    where = front, role, [*addresses]
    if front == "trio":
        trio.run(send, clusterkit, trio.sleep, *where)
    elif front.startswith("asyncio"):
        asyncio.run(send(aio, asyncio.sleep, *where))
    else:
        send_from_thread(*where)


if __name__ == "__main__":
    main(*sys.argv[1:])
