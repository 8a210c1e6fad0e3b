"""A rate limiter for each user. An argument names a store: a file or a PostgreSQL URL.

The hits survive if the hosts restart one at a time. If a host is killed, its users get a
fresh allowance. With a store, only the hits of the last few seconds are forgotten.
"""

import asyncio
import sys
import time
from functools import partial

from clusterkit import aio, call


class Limiter(aio.StatefulEntity[list[float]], kind="limit"):
    idle = 60

    @call
    async def allow(self, per_minute: int) -> bool:
        recent = [hit for hit in self.state if hit > time.time() - 60]
        self.state = [*recent, time.time()][:per_minute]
        return len(recent) < per_minute


async def main(store: str | None) -> None:
    host = partial(
        aio.create_cluster,
        port=0,
        cookie="monster",
        entities=[Limiter],
        store=store,
    )
    async with host("bar") as bar, host("foo", seeds=[bar.address]) as foo:
        alice = foo.entity(Limiter, "alice")
        print("alice:", [await alice.call(Limiter.allow, 2) for _ in range(3)])
        print("her limiter is on", (await foo.owner("alice", kind="limit")).id)
        await bar.shutdown()
        print("her limiter is on", (await foo.owner("alice", kind="limit")).id)
        print("alice:", await alice.call(Limiter.allow, 2))
        print("bob:", await foo.entity(Limiter, "bob").call(Limiter.allow, 2))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1] if sys.argv[1:] else None))
