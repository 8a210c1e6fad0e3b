"""Queues of limited steps, for the tests of what operators see."""

from math import inf

import trio

from clusterkit.store.setup.preparation import exists
from tests.durable.tasks.sagas import Saga


def queue(limit_of, seconds=inf, **options):
    """Return a saga with one step, whose limit follows from the entity's key."""

    async def send() -> None:
        await trio.sleep(seconds)

    async def script(entity, run):
        await run.step("send", send, limit=limit_of(entity.key))

    return Saga(script, **options)


async def enqueue(saga, node, keys):
    """Start the saga for each key, once the step before is in its queue."""

    def is_queued(transaction):
        query = "select 1 from ck_wait where key = :key"
        return exists(transaction, "wait") and transaction.execute(query, key=key)

    for key in keys:
        await node.entity(saga.cls, key).within(60).call(saga.cls.begin)
        with trio.fail_after(60):
            while not await node.store.database().read_in_background(is_queued):
                await trio.sleep(0.01)
