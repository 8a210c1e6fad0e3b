"""A cast without `await` arrives, or Python warns of it under its public name."""

import warnings

import pytest

from clusterkit import GenServer, aio, call, cast, create_cluster
from tests.fronts.aio.running import HERE, on_asyncio


class Sink(GenServer):
    mailbox = 4
    taken = 0

    @cast
    def put(self) -> None:
        self.taken += 1

    @call
    def count(self) -> int:
        return self.taken


async def check(node):
    ref = node.ref(Sink, "sink")
    forms = [
        lambda: ref.cast(Sink.put),
        lambda: node.cast("sink", "put"),
        node.proxy(Sink, "sink").put,
    ]
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        for form in forms * 10:
            form()
    texts = [str(each.message) for each in caught if ".cast'" in str(each.message)]
    assert {text.split("'")[1] for text in texts} <= {
        "ActorRef.cast",
        "ClusterNode.cast",
    }
    await ref.cast(Sink.put)  # it waits for room, which the call needs
    assert await ref.call(Sink.count) + len(texts) == 31


async def test_on_trio():
    async with create_cluster("a", actors={"sink": Sink}, **HERE) as node:
        await check(node)


@pytest.mark.parametrize("where", ["loop", "thread"])
@on_asyncio
async def test_on_asyncio(where):
    options = {"actors": {"sink": Sink}, "run_in": where}
    async with aio.create_cluster("a", **options, **HERE) as node:
        await check(node)
