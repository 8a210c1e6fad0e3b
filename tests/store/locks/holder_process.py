"""A process that holds a lock, and writes with its token when it reads a line."""

import os
import sys

import trio

from clusterkit import create_cluster
from clusterkit.errors import LockLost

FENCED = (
    "update ck_report set fence = :token, body = :body "
    "where id = :id and fence <= :token returning id"
)


async def write(node, token):
    return await node.store.database().transact(
        lambda t: t.execute(FENCED, token=token, body=node.name, id=1)
    )


async def main(store, name):
    async with create_cluster(name, port=0, cookie="test", store=store) as node:
        try:
            async with node.lock(name, ttl=1) as grant:
                os.write(1, b"%d\n" % grant.token)
                # It blocks, so it is not frozen in a renewal, which would hold up the store.
                sys.stdin.readline()
                with trio.CancelScope(shield=True):  # like a write that is on its way
                    rows = await write(node, grant.token)
                    os.write(1, b"written\n" if rows else b"refused\n")
        except LockLost:
            os.write(1, b"LockLost\n")


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
