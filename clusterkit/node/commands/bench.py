"""`cluster-cli bench`: measures latency and throughput between two nodes.

The tool sends one command for each part of the bench. The connected node runs the
part against an actor of the other node, `bench_target`. If the tool disconnects, its
command is cancelled like any other, and the bench stops.

A node takes part in one bench at a time, because two would distort each other's
results.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import trio

from clusterkit.cluster.reserved_names import BENCH
from clusterkit.core.latencies import Latencies
from clusterkit.errors import ClusterError, ConfigError, NoSuchActor, Rejected
from clusterkit.node.commands.bench_target import GRACE, MAX_SECONDS, BenchBusy
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from clusterkit.net.peer import Peer
    from clusterkit.node.commands.bench_target import BenchTarget
    from clusterkit.runtime.runtime import Runtime

logger = logging.getLogger("clusterkit.cluster")

SECONDS: Final = 4.0
"""Default duration of a whole bench."""

MIN_SECONDS: Final = 1.0
"""Shortest duration. In less time, connecting and garbage collection would dominate
the result."""

MAX_MESSAGES: Final = 1_000_000
"""Messages after which a part ends early."""

FENCE: Final = 30.0
"""Seconds to wait until the target has handled the last casts."""

SMALL: Final = 64
"""Payload of a small message, in bytes."""

LARGE: Final = 256 * 1024
"""Payload of a large message, in bytes. It is half of the longest message that the
peer accepts, if that is less."""


class BenchPart(NamedTuple):
    """One part of a bench.

    Attributes:
        event: The handler of `BenchTarget` that receives the messages.
        at_once: Calls in flight; 0 for casts, which are sent as fast as possible.
        payload: Bytes in each message.
    """

    event: str
    at_once: int
    payload: int


PARTS: Final = {
    "round_trip": BenchPart("echo", 1, SMALL),
    "calls": BenchPart("echo", 64, SMALL),
    "casts": BenchPart("take", 0, SMALL),
    "bytes": BenchPart("size", 4, LARGE),
}
"""The parts of a bench, in order. All take the same time."""

LAST: Final = "bytes"
"""The last part. After it both nodes are free for another bench at once."""


class NotBenched(Rejected):
    """The other node's version of clusterkit does not support a bench; update it."""

    code = "not_benched"


class Benches:
    """Runs benches from this node, for one tool at a time."""

    def __init__(self) -> None:
        self._tool: Peer | None = None
        self._until = 0.0

    def __repr__(self) -> str:
        return f"<Benches for={self._tool}>"

    async def measure(
        self, runtime: Runtime, tool: Peer, target: str, seconds: object, part: object
    ) -> dict[str, Any]:
        """Run one part of a bench and return the results.

        Args:
            runtime: The node's actors.
            tool: The tool that sent the command.
            target: Name of the other node.
            seconds: Duration of the whole bench.
            part: A key of `PARTS`.

        Raises:
            ConfigError: There is no such part, or the duration is out of bounds.
            BenchBusy: One of the two nodes takes part in another bench.
            NotBenched: The other node's version does not support this.
            ClusterError: The other node did not answer.

        Cancellation:
            Stops the load on both nodes. Casts that are on their way are still
            handled.
        """
        if not isinstance(part, str) or part not in PARTS:
            names = ", ".join(PARTS)
            raise ConfigError(f"the parts of a bench are {names}, not {part!r:.100}")
        time = checked_seconds(seconds) / len(PARTS)
        own: Any = runtime.local(BENCH).server
        self._claim(tool, target, own)
        over = True
        try:
            await _begin(runtime, target, time)
            measured = await _measure(runtime, target, time, PARTS[part])
            over = part == LAST
        finally:
            self._until = trio.current_time() + (0.0 if over else GRACE)
            own.hold(runtime.name, GRACE)
            if over:
                own.release(runtime.name)
                with suppress(ClusterError):  # then the target is free after `GRACE`
                    runtime.cast_nowait(target, BENCH, "end", (), {})
        return measured

    def _claim(self, tool: Peer, target: str, own: BenchTarget) -> None:
        now = trio.current_time()
        if self._tool not in (None, tool) and now < self._until:
            raise BenchBusy("this node already runs a bench for another tool")
        own.hold(own.node.name, MAX_SECONDS)  # so that no other node measures this one
        if self._tool is not tool or now >= self._until:
            fields = {"client": tool.name, "target": target}
            log(logger, logging.INFO, "bench", **fields)
        self._tool, self._until = tool, now + MAX_SECONDS


def checked_seconds(seconds: object) -> float:
    """Return the duration of a bench after checking it.

    Raises:
        ConfigError: It is not a number, or out of bounds.
    """
    if isinstance(seconds, (int, float)) and MIN_SECONDS <= seconds <= MAX_SECONDS:
        return seconds
    bounds = f"from {MIN_SECONDS:g} to {MAX_SECONDS:g} s"
    raise ConfigError(f"a bench takes {bounds}, not {seconds!r:.100}")


def other_member(id: object, me: str, members: Sequence[str]) -> str:
    """Return the node to measure: the given one, or the only other member.

    Args:
        id: The name that was given, if any.
        me: Name of this node.
        members: Names of all members.

    Raises:
        ConfigError: `id` names this node, or no name was given and there is not exactly one
            other member.
    """
    if id == me:
        raise ConfigError(f"{me} is the connected node; name another one")
    if isinstance(id, str):
        return id
    others = [name for name in members if name != me]
    if len(others) == 1:
        return others[0]
    if not others:
        raise ConfigError(f"{me} is alone in its ring; name a node, or meet one")
    shown = ", ".join(others[:10]) + (", …" if len(others) > 10 else "")
    raise ConfigError(f"name the node to measure, one of: {shown}")


async def _begin(runtime: Runtime, target: str, time: float) -> None:
    try:
        await runtime.call(target, BENCH, "begin", (time,), {}, None)
    except BenchBusy as error:
        raise BenchBusy(*error.args) from error  # without the actor's name in the text
    except NoSuchActor as error:
        raise NotBenched(
            f"the version of clusterkit on {target} does not support bench; update it"
        ) from error


async def _measure(
    runtime: Runtime, target: str, time: float, part: BenchPart
) -> dict[str, Any]:
    room = runtime.link_to(target).max_message // 2
    payload = b"x" * min(part.payload, room)
    run = _Run(runtime, target, part.event, payload, time)
    if not part.at_once:
        return await run.casts()
    return await run.calls(part.at_once)


_Way = tuple[str, str, str, tuple[bytes], dict[str, Any]]


class _Run:
    """Sends one kind of message to the target for some time, and measures it."""

    def __init__(
        self, runtime: Runtime, target: str, event: str, payload: bytes, time: float
    ) -> None:
        self._runtime = runtime
        self._way: _Way = (target, BENCH, event, (payload,), {})
        self._began = runtime.now()
        self._ends = self._began + time
        self._seen = Latencies()

    async def calls(self, at_once: int) -> dict[str, Any]:
        """Keep `at_once` calls in flight until the time is up; return the results."""
        await _together(self._ask, at_once)
        seen = self._seen
        return {
            "in_flight": at_once,
            **self._totals(seen.count),
            "latency": {
                "least": _short(seen.least),
                "mean": _short(seen.mean),
                "p50": _short(seen.quantile(0.5)),
                "p90": _short(seen.quantile(0.9)),
                "p99": _short(seen.quantile(0.99)),
                "most": _short(seen.most),
            },
            "histogram": [[_short(upper), n] for upper, n in seen.buckets()],
        }

    async def casts(self) -> dict[str, Any]:
        """Send casts as fast as possible, and wait until they are handled."""
        runtime, sent, target = self._runtime, 0, self._way[0]
        while runtime.now() < self._ends and sent < MAX_MESSAGES:
            await runtime.cast(*self._way)
            sent += 1
        taken = await runtime.call(target, BENCH, "taken", (), {}, FENCE)
        return {**self._totals(taken), "lost": sent - taken}

    def _totals(self, count: int) -> dict[str, Any]:
        took, size = self._runtime.now() - self._began, len(self._way[3][0])
        rate = count / took if took > 0 else 0.0
        return {
            "payload_bytes": size,
            "seconds": _short(took),
            "count": count,
            "per_second": _short(rate),
            "bytes_per_second": _short(rate * size),
        }

    async def _ask(self) -> None:
        now, seen = self._runtime.now, self._seen
        while (at := now()) < self._ends and seen.count < MAX_MESSAGES:
            await self._runtime.call(*self._way, None)
            seen.add(now() - at)


def _short(number: float) -> float:
    """Return a number rounded to four significant digits."""
    return float(f"{number:.4g}")


async def _together(work: Callable[[], Awaitable[None]], n: int) -> None:
    """Run `work` in `n` tasks; the first error cancels them all and is raised."""
    failures: list[ClusterError] = []

    async def guarded(scope: trio.CancelScope) -> None:
        try:
            await work()
        except ClusterError as error:
            failures.append(error)
            scope.cancel()

    async with trio.open_nursery() as nursery:
        for _ in range(n):
            nursery.start_soon(guarded, nursery.cancel_scope)
    if failures:
        raise failures[0]
