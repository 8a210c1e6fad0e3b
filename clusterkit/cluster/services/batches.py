"""Handlers of channels that run in another thread, and take their backlog there in batches.

Crossing to a thread and back takes about as long as a sender needs for a message. A handler
that crossed for each message could therefore never catch up with a loop of sends.
"""

from __future__ import annotations

from itertools import islice, takewhile
from typing import TYPE_CHECKING, Any, Final

from clusterkit.clock import monotonic
from clusterkit.cluster.services.subscriptions import ChannelSubscription
from clusterkit.runtime.time_slice import SLICE_SECONDS

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.cluster.services.subscriptions import ChannelMessage

MAX_BATCH: Final = 32

_MARK: Final = "_clusterkit_takes_batches"


def for_batches(handler: Any) -> Any:
    """Mark a handler that takes an iterator of messages, and handles one after another."""
    setattr(handler, _MARK, True)
    return handler


def takes_batches(handler: object) -> bool:
    """Return whether `for_batches` has marked a handler."""
    return getattr(handler, _MARK, None) is True


class BatchSubscription(ChannelSubscription):
    """A subscription whose handler gets batches. An error ends the batch, and loses no other.

    Only the node's thread changes the queue. So the further messages of a batch stay in it
    until the batch has ended, which is after one time slice at most, or a slow message.
    """

    _taken = 0

    @property
    def waiting(self) -> int:
        """The number of messages that the handler has not begun."""
        return max(len(self._queue) - self._taken, 0)

    async def _handle(self, handler: Any, message: ChannelMessage) -> None:
        # A kept message may still be put in front of a message that has a stamp, or waits for it.
        queued = islice(self._queue, 0 if self.gathering else MAX_BATCH)
        items = takewhile(lambda item: item[1] is None, queued)
        more, current = [item[0] for item in items], [message]

        def batch() -> Iterator[ChannelMessage]:  # in the handler's thread
            ends = monotonic() + SLICE_SECONDS
            yield message
            for current[0] in more:
                if self._ended or monotonic() > ends:
                    return
                self._taken += 1
                self._handled += 1
                self._begin_run()
                yield current[0]

        try:
            await handler(batch())
        except BaseException as error:  # noqa: BLE001 - it raises all but crashes again
            self._report_crash(error, current[0])
        finally:
            taken, self._taken = self._taken, 0
            for _ in range(0 if self._ended else taken):
                self._pop()
