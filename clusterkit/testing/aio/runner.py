"""`simulate` and `simulated` for asyncio: they run the body in the test's virtual loop."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, overload

import trio

from clusterkit.aio.from_trio import run
from clusterkit.testing import sim as on_trio
from clusterkit.testing.aio.sim import AioSimulation
from clusterkit.testing.decorators import SEEDS, decorator_for
from clusterkit.testing.runner import LIMIT

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    from clusterkit.names import Duration
    from clusterkit.testing.decorators import AsyncTest, PlainTest
    from clusterkit.testing.runner import Trace


@overload
def simulated(test: AsyncTest, /) -> PlainTest: ...
@overload
def simulated(
    *, seeds: Iterable[int] = SEEDS, limit: Duration = LIMIT
) -> Callable[[AsyncTest], PlainTest]: ...
def simulated(
    test: AsyncTest | None = None,
    /,
    *,
    seeds: Iterable[int] = SEEDS,
    limit: Duration = LIMIT,
) -> Any:
    """Run a test for asyncio in virtual time, on a simulated network, once for each seed.

        @simulated
        async def test_counter(sim: AioSimulation) -> None:
            node = await sim.start("foo", actors={"counter": Counter})
            await asyncio.gather(node.call("counter", "add", 1), asyncio.sleep(60))

    The test gets an `AioSimulation` as its parameter `sim`. Seeds, fixtures and failures
    work as with `clusterkit.testing.simulated`, which also lists what differs from a real
    node.

    The test has a loop of its own, which no crash or pause affects. Any of its tasks can use
    `sim` and the nodes. A function that the test gives to a node, as to `channels.join`,
    runs in the test's loop.

    Args:
        test: The test, or a method. Leave it out if you pass other arguments.
        seeds: The seeds to run.
        limit: Most virtual seconds that a run may take.

    Raises:
        TypeError: The test is not an async function, or has no parameter `sim`; or
            `seeds` is a number.
        ValueError: There are no seeds.
    """
    decorate = decorator_for(_run_body, seeds, limit)
    return decorate if test is None else decorate(test)


def simulate(
    main: Callable[[AioSimulation], Awaitable[object]],
    *,
    seed: int = 0,
    limit: Duration = LIMIT,
) -> Trace:
    """Run `main(sim)` on asyncio in virtual time; see `clusterkit.testing.simulate`.

    Args:
        main: The function to simulate; its argument is an `AioSimulation`.
        seed: Determines all randomness.
        limit: Most virtual seconds that `main` may take.

    Raises:
        trio.TooSlowError: `main` did not return within `limit`.
        BaseException: The exception that `main` raised.
    """
    return on_trio.simulate(partial(_run_body, main), seed=seed, limit=limit)


async def _run_body(
    body: Callable[[AioSimulation], Awaitable[object]], sim: on_trio.ClusterSimulation
) -> None:
    ended, errors = trio.Event(), list[BaseException]()

    async def on_asyncio() -> None:
        try:
            await body(AioSimulation(sim))
        except BaseException as error:  # noqa: BLE001 - pytest's are no `Exception`
            errors.append(error)
        ended.set()

    # In a task of its own, so that the time limit also ends a body that delays its cancellation.
    sim._nursery.start_soon(run, on_asyncio)  # noqa: SLF001
    await ended.wait()
    if errors:
        raise errors[0]
