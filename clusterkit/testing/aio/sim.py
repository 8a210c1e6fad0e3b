"""`AioSimulation`: lets asyncio code control a `ClusterSimulation`, which runs on trio."""

from __future__ import annotations

import asyncio  # noqa: TID251 - the library of these tests
from functools import partial, wraps
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, TypeVar

import trio

from clusterkit.aio.callback_queue import CallbackQueue, RequestWaiter
from clusterkit.aio.same_thread.loop_binding import binding_of
from clusterkit.node.messaging import runtime_of
from clusterkit.testing.sim import ClusterSimulation

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine
    from random import Random
    from uuid import UUID

    from clusterkit.actors.entity import Entity
    from clusterkit.actors.ref import ActorRef
    from clusterkit.actors.worker import Worker
    from clusterkit.aio.node import AioNode
    from clusterkit.node.node import ClusterNode
    from clusterkit.testing.network import MemoryNetwork

P = ParamSpec("P")
R = TypeVar("R")
T = TypeVar("T")
K = TypeVar("K", bound="Entity")
W = TypeVar("W", bound="Worker")


def _direct(
    method: Callable[Concatenate[ClusterSimulation, P], R],
) -> Callable[Concatenate[AioSimulation, P], R]:
    @wraps(method)
    def direct(self: AioSimulation, /, *args: P.args, **kwargs: P.kwargs) -> R:
        return method(self._sim, *args, **kwargs)

    return direct


def _awaited(
    method: Callable[Concatenate[ClusterSimulation, P], Awaitable[T]],
    convert: Callable[[T], R],
) -> Callable[Concatenate[AioSimulation, P], Coroutine[Any, Any, R]]:
    @wraps(method)
    async def awaited(self: AioSimulation, /, *args: P.args, **kwargs: P.kwargs) -> R:
        return convert(await self._on_trio(partial(method, self._sim, *args, **kwargs)))

    return awaited


def _facade(node: ClusterNode) -> AioNode:
    binding: Any = runtime_of(node).binding
    facade: AioNode = binding.facade
    return facade


def _nothing(_: None) -> None:
    pass


class AioSimulation:
    """A simulated cluster; the argument of a simulated test on asyncio.

    It has the methods of `ClusterSimulation`, except `crash_host`, `platform` and `running`.
    So it runs no client; `start` a node without actors in its place. `start`, `restart` and
    `nodes` return `AioNode`s, and `converged` raises `TimeoutError`. If you cancel a method,
    its work is cancelled, too.

    Attributes:
        seed: The seed of the run.
        rng: The test's random generator.
        network: The simulated network.
    """

    def __init__(self, sim: ClusterSimulation) -> None:
        self._sim = sim
        self.seed: int = sim.seed
        self.rng: Random = sim.rng
        self.network: MemoryNetwork = sim.network

    def __repr__(self) -> str:
        return f"<AioSimulation seed={self.seed}>"

    start = _awaited(ClusterSimulation.start, _facade)
    restart = _awaited(ClusterSimulation.restart, _facade)
    stop = _awaited(ClusterSimulation.stop, _nothing)
    crash = _awaited(ClusterSimulation.crash, _nothing)
    skip = _awaited(ClusterSimulation.skip, _nothing)
    converged = _awaited(ClusterSimulation.converged, _nothing)
    pause = _direct(ClusterSimulation.pause)
    resume = _direct(ClusterSimulation.resume)
    set_clock = _direct(ClusterSimulation.set_clock)
    store = _direct(ClusterSimulation.store)
    disk = _direct(ClusterSimulation.disk)
    partition = _direct(ClusterSimulation.partition)
    heal = _direct(ClusterSimulation.heal)
    cut = _direct(ClusterSimulation.cut)
    delay = _direct(ClusterSimulation.delay)
    loss = _direct(ClusterSimulation.loss)
    trace = _direct(ClusterSimulation.trace)
    wall = _direct(ClusterSimulation.wall)
    generator = _direct(ClusterSimulation.generator)

    @property
    def now(self) -> float:
        """The virtual seconds since the start."""
        return self._sim.now

    @property
    def lines(self) -> tuple[str, ...]:
        """The lines of the trace so far."""
        return self._sim.lines

    @property
    def nodes(self) -> dict[str, AioNode]:
        """The running nodes, by host."""
        nodes = self._sim.nodes.items()
        return {host: _facade(n) for host, n in nodes if runtime_of(n).binding}

    async def entity(
        self, cls: Callable[[], K], key: str | int | UUID = "test", /, **options: Any
    ) -> ActorRef[K]:
        """Return a reference to an entity; see `ClusterSimulation.entity`."""
        return await self._on_trio(partial(self._sim.entity, cls, key, **options))

    async def pool(self, cls: Callable[[], W], /, **options: Any) -> ActorRef[W]:
        """Return a reference to a pool; see `ClusterSimulation.pool`."""
        return await self._on_trio(partial(self._sim.pool, cls, **options))

    async def _on_trio(self, function: Callable[[], Awaitable[R]]) -> R:
        """Run a function in a trio task. A cancellation reaches it, and waits for its end."""
        waiter = RequestWaiter(CallbackQueue(asyncio.get_running_loop()))
        scope, results, errors = trio.CancelScope(), list[R](), list[Exception]()

        async def work() -> None:
            try:
                with scope:
                    results.append(await function())
            except trio.TooSlowError as error:
                errors.append(TimeoutError(*error.args))
            except Exception as error:  # noqa: BLE001 - raised in the asyncio task
                errors.append(error)
            finally:
                for node in self._sim.nodes.values():  # so that it works on asyncio
                    binding_of(runtime_of(node))
                waiter.notify_here()

        self._sim._nursery.start_soon(work)  # noqa: SLF001
        try:
            await waiter.future
        except asyncio.CancelledError:
            scope.cancel()
            await waiter.wait_shielded()
            raise
        if errors:
            raise errors[0]
        if not results:  # the simulation ends
            raise asyncio.CancelledError
        return results[0]
