"""Decorators that turn an async test into a plain function.

pytest's plugins for asyncio, anyio and trio each want to run async tests. They leave
plain ones alone, so decorated tests run in any project, whatever its settings.
"""

from __future__ import annotations

import functools
import inspect
from functools import partial
from inspect import BoundArguments, Parameter
from typing import TYPE_CHECKING, Any, Final, TypeAlias, overload

import trio

from clusterkit.introspection import signature_of
from clusterkit.testing.failure import report
from clusterkit.testing.recording import Recording
from clusterkit.testing.runner import LIMIT, chosen_seeds, require_free_thread, run
from clusterkit.testing.sim import ClusterSimulation

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Iterable

    from clusterkit.names import Duration

    AsyncTest: TypeAlias = Callable[..., Coroutine[Any, Any, object]]
    PlainTest: TypeAlias = Callable[..., None]
    Body: TypeAlias = Callable[[Any], Awaitable[object]]
    RunBody: TypeAlias = Callable[[Body, ClusterSimulation], Awaitable[object]]

SEEDS: Final = range(10)
"""The seeds that `simulated` runs by default."""

_SIM: Final = "sim"
_REQUEST: Final = "request"


def on_trio(test: AsyncTest) -> PlainTest:
    """Run an async test on trio, with real sockets and in real time.

        @on_trio
        async def test_counter() -> None:
            async with create_cluster("foo", port=0, cookie="test") as foo:
                ...

    Fixtures and `parametrize` work as for a plain test. Async fixtures do not: they
    belong to the event loop of a plugin.

    Args:
        test: The test, or a method.

    Raises:
        TypeError: The test is not an async function.
    """
    _expect_async(test, "on_trio")

    @functools.wraps(test)
    def plain(*args: Any, **kwargs: Any) -> None:
        require_free_thread()
        trio.run(partial(test, *args, **kwargs))

    return plain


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
    """Run an async test in virtual time, on a simulated network, once for each seed.

        @simulated(seeds=range(100))
        async def test_counter(sim: ClusterSimulation) -> None:
            foo = await sim.start("foo", actors={"counter": Counter})
            ...

    The test gets the `ClusterSimulation` as its parameter `sim`. Other parameters are
    fixtures, made once for all seeds. The first seed that fails ends the test. Notes on
    the error then name the seed, a command that repeats it, and a picture of the last
    messages between the nodes, in the `tmp_path` of the test.

    The variable `SIMULATED_SEEDS` overrides the seeds: `SIMULATED_SEEDS=7`, or
    `SIMULATED_SEEDS=0-9999` for a long search.

    The test runs on trio; `clusterkit.testing.aio` has this decorator for asyncio. Either
    kind of test can run either kind of actor. A test on trio can run an asyncio function
    with `aio.run`. That function can call actors through their references, but cannot use
    the methods of `sim` or of a node.

    **What differs from a real node.** Simulated nodes run the same code as real nodes. Only
    sockets, clocks, disks and random numbers are replaced.

    - Messages within a node are encoded, so a test finds values that cannot be sent.
    - A handler fails if it leaves a changed constant in a typed state, such as a module's
      default list that it has assigned and then appended to. The same holds for an object
      that has changed since another entity put it into its state. The simulator finds
      fewer such changes while a debugger, a profiler or a coverage tool runs.
    - A call to a durable entity fails if a read-only handler changes the state, or if an
      attribute of the entity is a part of the state. The simulator checks every call, and a
      real node only a sample.
    - A saga restarts after each step, unless that would lose work that exists only in
      memory. So it does not restart while it runs another step, uses a lock or has a timer
      of asyncio or trio running. Nor does it restart once its code outside of steps has
      changed the state, or has waited for more than a moment. To test a restart at those
      points, crash the node.
    - Only waiting takes time, although a node's `clusterkit.now()` advances by a microsecond
      between two readings. Nothing runs in parallel.
    - `time.time()`, `datetime.now()` and `uuid4()` stay real. The seed does not determine
      the run key of a post that you write in your own SQL transaction.
    - All nodes share globals and class attributes, which survive a crash.
    - Each store is SQLite in memory, even with a PostgreSQL URL. It has no permissions, no
      connection pooler and no limit on connections.

    **The asyncio loops.** Each node gets an asyncio loop in virtual time, for its actors on
    asyncio and for `aio.run`.

    - A socket, a DNS lookup, a subprocess, a signal handler or a new thread raises
      `ConfigError`. If your actor catches the error, it still appears as a note on the
      test's failure, or as a warning.
    - `asyncio.to_thread` and `run_in_executor` run their function directly, without a
      thread. So the function must not wait for anything that runs on the loop.
    - `anyio.to_thread.run_sync` can reuse an idle thread from an earlier test. The work then
      runs, but the loop refuses its result, so the actor keeps waiting. Use
      `asyncio.to_thread` instead.
    - If a task raises an exception that nobody retrieves, the test fails at its end. But if
      the node crashed while code still referred to that task, the exception is only logged.
    - An asyncio lock, queue or future belongs to one loop. So if several nodes share a fake
      service, or the fake outlives a node's restart, keep only ordinary data in it.
    - `loop.time()` is `sim.now`, which `sim.set_clock` and `sim.skip` do not move ahead.
    - `sim.pause` pauses the node's loop, too. `sim.stop` cancels the remaining tasks after
      the node has shut down, and gives them a few seconds to finish.

    Args:
        test: The test, or a method. Leave it out if you pass other arguments, as in the
            example.
        seeds: The seeds to run.
        limit: Most virtual seconds that a run may take.

    Raises:
        TypeError: The test is not an async function, or has no parameter `sim`; or
            `seeds` is a number.
        ValueError: There are no seeds.

    Guarantees:
        The same test and seed give the same run, under the conditions of `simulate`.
    """
    decorate = decorator_for(lambda body, sim: body(sim), seeds, limit)
    return decorate if test is None else decorate(test)


def decorator_for(
    run_body: RunBody, seeds: Iterable[int], limit: Duration
) -> Callable[[AsyncTest], PlainTest]:
    """Return a decorator like `simulated`, which runs the test through `run_body`."""
    if isinstance(seeds, int):
        raise TypeError(
            f"seeds must be a range or a list, not {seeds}: write seeds=range({seeds}) "
            f"for that many runs, or seeds=[{seeds}] for that one"
        )
    return partial(_simulated, run_body=run_body, seeds=tuple(seeds), limit=limit)


def _simulated(
    test: AsyncTest, *, run_body: RunBody, seeds: tuple[int, ...], limit: Duration
) -> PlainTest:
    _expect_async(test, "simulated")
    if not seeds:
        raise ValueError("simulated needs at least one seed, or it would test nothing")
    whole = signature_of(test)
    if _SIM not in whole.parameters:
        raise TypeError(f"{test.__qualname__} needs a parameter `{_SIM}`")
    others = [p for name, p in whole.parameters.items() if name != _SIM]
    signature = whole.replace(parameters=others)

    @functools.wraps(test)
    def plain(*args: Any, **kwargs: Any) -> None:
        request = kwargs.get(_REQUEST)
        if _REQUEST not in whole.parameters:
            kwargs.pop(_REQUEST, None)
        given = signature.bind(*args, **kwargs).arguments

        async def main(sim: object) -> None:
            call = BoundArguments(whole, {**given, _SIM: sim})
            await test(*call.args, **call.kwargs)

        for seed in chosen_seeds(seeds):
            simulation = ClusterSimulation(seed, Recording())
            try:
                run(partial(run_body, main), simulation, limit=limit)
            except BaseException as error:
                report(error, simulation, request)
                raise

    plain.__signature__ = _with_request(signature)  # type: ignore[attr-defined]
    return plain


def _with_request(signature: inspect.Signature) -> inspect.Signature:
    """Let pytest pass its `request`, which knows the folder and name of the test."""
    parameters = list(signature.parameters.values())
    if _REQUEST not in signature.parameters:
        parameters.append(Parameter(_REQUEST, Parameter.KEYWORD_ONLY))
    return signature.replace(parameters=sorted(parameters, key=lambda p: p.kind))


def _expect_async(test: object, decorator: str) -> None:
    if not inspect.iscoroutinefunction(test):
        raise TypeError(f"@{decorator} is for async functions, not {test!r:.100}")
