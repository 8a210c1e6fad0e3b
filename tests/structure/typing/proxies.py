"""What type checkers know of proxies; never run.

Each expected error is marked; `warn_unused_ignores` makes a missing one fail.
"""

from __future__ import annotations

from typing import assert_type

from clusterkit import ClusterNode, GenServer, call, cast


class Counter(GenServer):
    value = 0

    @call
    async def add(self, n: int, *, twice: bool = False) -> int:
        self.value += n * (1 + twice)
        return self.value

    @cast
    async def reset(self) -> None:
        self.value = 0


class Better(Counter):
    @call
    async def more(self) -> list[int]:
        return [self.value]


async def calls(node: ClusterNode) -> None:
    counter = node.proxy(Counter, "counter", at="bar")
    assert_type(counter, Counter)
    assert_type(await counter.add(5, twice=True), int)
    await counter.reset()

    await counter.add("5")  # type: ignore[arg-type]
    await counter.add()  # type: ignore[call-arg]
    await counter.less(5)  # type: ignore[attr-defined]
    counter.add(5)  # type: ignore[unused-coroutine]
    total: str = await counter.add(5)  # type: ignore[assignment]
    assert total


async def references(node: ClusterNode) -> None:
    better = node.ref(Better, "better")
    assert_type(node.proxy(Better, better.within(0.5)), Better)
    assert_type(node.proxy(Counter, better), Counter)
    # The proxy has no more than the reference promises.
    assert_type(node.proxy(Better, node.ref(Counter, "counter")), Counter)
