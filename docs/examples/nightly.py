"""A nightly job that one of three nodes runs: nightly.py [STORE].

STORE is a file or a PostgreSQL URL; by default a temporary file. The nodes run in one
process here, and the night comes in a second; a real program writes every="02:00".

If a node stops or is killed during a run, another repeats the run. So a real mail service
needs `run.due` as an idempotency key, or some mails go out twice.
"""

from __future__ import annotations

import sys
from contextlib import AsyncExitStack
from datetime import UTC, datetime, timedelta
from functools import partial
from tempfile import TemporaryDirectory

import trio

from clusterkit import ClusterNode, JobRun, create_cluster


async def send_mail(node: ClusterNode, run: JobRun) -> None:
    print(f"{node.name} sends the mail of {run.due:%Y-%m-%d}, with token {run.token}")


async def main(store: str) -> None:
    async with AsyncExitStack() as stack:
        nodes: list[ClusterNode] = []
        for name in ("foo", "bar", "baz"):
            cluster = create_cluster(name, port=0, cookie="monster", store=store)
            nodes.append(await stack.enter_async_context(cluster))

        night = (datetime.now(UTC) + timedelta(seconds=1)).time()
        async with trio.open_nursery() as nursery:
            for node in nodes:
                job = node.once("nightly-mail", partial(send_mail, node), every=night)
                nursery.start_soon(job.wait)
        print(f"all {len(nodes)} nodes know that it is sent")


if __name__ == "__main__":
    with TemporaryDirectory() as folder:
        trio.run(main, sys.argv[1] if len(sys.argv) > 1 else f"{folder}/app.db")
