"""`BlockingStream`: a stream to an actor, for any thread."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from clusterkit.actors.stream import COLLECT_LIMIT
from clusterkit.bridge.requests import RunAsync, RunSync
from clusterkit.bridge.streams import StreamHandle
from clusterkit.errors import ClusterError

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Self

    from clusterkit.actors.stream import OpenStream
    from clusterkit.blocking.bridge import Bridge

R = TypeVar("R")


class BlockingStream(Generic[R]):
    """The end of a stream that a plain thread has opened; see `OpenStream`.

    Args:
        bridge: The bridge to the node's thread.
        make: Creates the stream, in the node's thread.
    """

    def __init__(self, bridge: Bridge, make: Callable[[], OpenStream[R]]) -> None:
        self._bridge = bridge
        self._handle = StreamHandle(make, bridge.thread.copier, "with")

    def __repr__(self) -> str:
        return f"<BlockingStream {self._handle!r}>"

    def __enter__(self) -> Self:
        self._bridge.execute(RunAsync(self._handle.open), undo=self._handle.leave)
        return self

    def __exit__(self, _: object, error: object, __: object) -> None:
        try:
            self._bridge.run(partial(self._handle.leave, error))
        except ClusterError:
            # The node has ended, or is the parent's. Or this thread may not wait: the
            # garbage collector closes a generator in any thread.
            if not self._bridge.thread.is_forked:
                self._bridge.submit(RunAsync(self._handle.leave))

    def send(self, message: Any) -> None:
        """Send bytes or a message; see `Stream.send`."""
        bridge = self._bridge.started
        bridge.check_caller(bridge.thread)
        if (request := self._handle.sending(message, bridge.credit)) is not None:
            bridge.execute(request)

    def end(self) -> None:
        """Send no more; receiving is still possible."""
        self._bridge.execute(RunSync(self._handle.ending()))

    def fail(self, error: Exception) -> None:
        """Send no more because of an error; see `Stream.fail`."""
        self._bridge.execute(RunSync(self._handle.failing(error)))

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        """Return the next piece or message; see `Stream`."""
        bridge, handle = self._bridge.started, self._handle
        bridge.check_caller(bridge.thread)
        if (message := handle.ready_message(bridge.soon)) is not NotImplemented:
            return message
        try:
            return bridge.execute(handle.receiving(), undo=handle.keep)
        except StopAsyncIteration:
            raise StopIteration from None

    def collect(self, limit: int = COLLECT_LIMIT) -> Any:
        """Receive everything; see `Stream.collect`."""
        return self._bridge.run(self._handle.collect, limit)

    def result(self) -> R:
        """Wait for the handler's value; see `OpenStream.result`."""
        value: R = self._bridge.run(self._handle.result)
        return value

    def finish(self) -> R:
        """Send no more, and wait for the handler's value."""
        self.end()
        return self.result()
