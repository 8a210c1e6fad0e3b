"""What type checkers know of handlers without `async`; never run."""

from __future__ import annotations

from typing import Any, assert_type

from clusterkit import ActorRef, ClusterNode, GenServer, aio, blocking, call, cast


class Counter(GenServer):
    @call
    def add(self, n: int) -> int:
        return n

    @call
    def find(self) -> str | None: ...

    @cast
    def reset(self) -> None: ...

    @call
    async def size(self, value: Any) -> int:
        return len(value)


class Double(Counter):
    @call
    def add(self, n: int) -> int:
        return super().add(n) + Counter.add(self, n)


async def calls(ref: ActorRef[Double]) -> None:
    assert_type(await ref.call(Counter.add, 1), int)
    assert_type(await ref.call(Counter.size, []), int)
    await ref.cast(Counter.reset)
    await ref.call(Double.add, "1")  # type: ignore[arg-type]
    await ref.cast(Counter.add, 1)  # type: ignore[arg-type]


async def proxies(node: ClusterNode, front: aio.AioNode, client: aio.AioClient) -> None:
    for counter in (
        node.proxy(Counter, "c"),
        front.proxy(Counter, "c"),
        client.proxy(Counter, "c"),
    ):
        assert_type(await counter.add(1), int | Any)
        assert_type(await counter.size([]), int)
        await counter.reset()
        _text: str = await counter.add(1)  # type: ignore[assignment]
        await counter.add("1")  # type: ignore[arg-type]
        await counter.reset(1)  # type: ignore[call-arg]


def blocking_proxies(
    node: blocking.BlockingNode, client: blocking.ProcessClient
) -> None:
    ref = node.ref(Counter, "c")
    for counter in (node.proxy(Counter, ref.within(1)), client.proxy(Counter, "c")):
        assert_type(counter.add(1), int)
        assert_type(counter.size([]), int)
        assert_type(counter.reset(), None)
        counter.add("1")  # type: ignore[call-overload]
        counter.less(1)  # type: ignore[attr-defined]
    ref.cast_nowait(Counter.reset)
    ref.cast_nowait(Counter.add, 1)  # type: ignore[arg-type]


def direct(counter: Counter) -> int:
    counter.reset()
    counter.add("1")  # type: ignore[arg-type]
    total = counter.add(1)
    if counter.find() is None:
        total = 0
    assert total == 1
    return counter.add(1)
