"""What a reference does in a thread other than its node's."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Coroutine, Mapping, Sequence

    from clusterkit.errors import ClusterError
    from clusterkit.runtime.thread_guard import ThreadGuard


class Elsewhere:
    """Refuses calls, casts and streams from other threads.

    A node that asyncio programs use has a subclass that carries them over.

    Args:
        thread: Guard for the node's thread.
    """

    def __init__(self, thread: ThreadGuard) -> None:
        self._thread = thread

    def __repr__(self) -> str:
        return f"<{type(self).__name__}>"

    def error(self) -> ClusterError:
        """Return the error for a use in this thread."""
        return self._thread.error()

    def call(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float | None,
    ) -> Coroutine[Any, Any, Any]:
        """Call an actor; see `ActorRef.call`."""
        raise self.error()

    def cast(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
    ) -> Coroutine[Any, Any, None]:
        """Cast to an actor; see `ActorRef.cast`."""
        raise self.error()

    def stream(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float | None,
    ) -> Any:
        """Return a stream; see `ActorRef.stream`."""
        raise self.error()
