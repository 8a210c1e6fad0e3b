"""Runs `@stream` methods that yield: each `yield x` acts as `await out.send(x)`.

So what `send` raises, a cancellation too, is raised at the `yield`. Merely closing the
generator would hide that from its cancel scopes and nurseries.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Generator
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from clusterkit.actors.stream import Stream


async def send_yielded(generator: object, out: Stream) -> Any:
    """Run a generator to its end in this task, and send what it yields.

    Returns:
        What it returns; None if it is asynchronous.

    Raises:
        TypeError: It is no generator: a decorator of the method has replaced that.
    """
    if isinstance(generator, AsyncGenerator):
        return await _run_async(generator, out)
    if isinstance(generator, Generator):
        return await _run_plain(generator, out)
    raise TypeError(
        "a @stream method yields, but its decorator has returned a "
        f"{type(generator).__name__}; let the decorator return a generator"
    )


async def _run_async(generator: AsyncGenerator[Any, None], out: Stream) -> None:
    step = generator.asend(None)
    while True:
        try:
            message = await step
        except StopAsyncIteration:
            return
        try:
            await out.send(message)
        except BaseException as error:  # noqa: BLE001 - raised again at the `yield`
            step = generator.athrow(error)
        else:
            step = generator.asend(None)


async def _run_plain(generator: Generator[Any, None, Any], out: Stream) -> Any:
    failure: BaseException | None = None
    while True:
        try:
            message = next(generator) if failure is None else generator.throw(failure)
        except StopIteration as end:
            return end.value
        try:
            await out.send(message)
        except BaseException as error:  # noqa: BLE001 - raised again at the `yield`
            failure = error
        else:
            failure = None
