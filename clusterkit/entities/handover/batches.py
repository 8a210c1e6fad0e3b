"""Sends the `take`, `seek` or `give` of many keys to a host, one batch at a time.

Items that are queued while a batch is under way go into the next batch. One call for each
key would exceed the receiver's `inbound_calls` when thousands of keys move.

`take` and `seek` ask a host for keys, and `give` brings keys to it with their values. A
*receipt* is the receiver's copy of its answers to the last `give`.
"""

from __future__ import annotations

from collections import deque
from enum import Enum, auto
from itertools import count
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.cluster.reserved_names import ENTITIES
from clusterkit.entities.handover.protocol import MAX_BYTES, MAX_KEYS
from clusterkit.errors import (
    CallTimeout,
    ClusterError,
    LinkError,
    MailboxFull,
    MessageTooLarge,
    OutboxFull,
)
from clusterkit.runtime.send.entity_router import has_not_run

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.cluster.services.host_directory import HostDirectory
    from clusterkit.runtime.runtime import Runtime

OVERHEAD: Final = 280
"""Most bytes of an item apart from its values and casts. The entity's name takes most."""

RETRY: Final = 0.1
"""Seconds between two tries to reach a host."""

TIMEOUT: Final = 5.0
"""Seconds for the answer to a batch, however short `call_timeout` is."""

_TEMPORARY: Final = (LinkError, CallTimeout, MailboxFull, OutboxFull)


class Unanswered(Enum):
    """Why an item has no answer from the host."""

    PENDING = auto()  # it is queued, or its batch is under way
    NOT_SENT = auto()  # the host has certainly not handled it
    UNKNOWN = auto()  # the host may have handled it
    TOO_LARGE = auto()  # it exceeds `max_message` even when it is sent alone


class BatchItem:
    """One item of a batch, and its answer.

    Args:
        item: What is sent.
        wake: Called when `answer` is no longer `PENDING`.
        size: Bytes of the item beyond `OVERHEAD`.
    """

    __slots__ = ("answer", "item", "size", "wake")

    def __init__(self, item: Any, wake: Callable[[], None], size: int = 0) -> None:
        self.item = item
        self.wake = wake
        self.size = size + OVERHEAD
        self.answer: Any = Unanswered.PENDING


class BatchSender:
    """Queues the items for each other host, and sends them in batches."""

    def __init__(self, runtime: Runtime, directory: HostDirectory) -> None:
        self._runtime = runtime
        self._directory = directory
        self._queues: dict[tuple[str, str], deque[BatchItem]] = {}
        # Random, so that no receipt from before a restart matches a new batch.
        self._numbers = count(runtime.kernel.rng.getrandbits(48))

    def __repr__(self) -> str:
        return f"<BatchSender queued={sum(map(len, self._queues.values()))}>"

    def room(self, node: str) -> int:
        """Return the bytes that a batch to a node should not exceed."""
        return min(MAX_BYTES, self.most(node))

    def most(self, node: str) -> int:
        """Return the bytes that surely fit into a message to a node."""
        limit = self._runtime.config.max_message
        link = self._runtime.kernel.peers.get(node)
        return min(limit, link.max_message if link else limit) // 2

    def is_full(self, node: str, casts: list[bytes]) -> bool:
        """Return whether a `give` has so many casts for a key that its receiver expects more."""
        return len(casts) >= MAX_KEYS or 2 * sum(map(len, casts)) >= self.room(node)

    def send(self, node: str, event: str, request: BatchItem) -> BatchItem:
        """Queue an item for the next batch to a node's handler `event`; return the item."""
        queue = self._queues.get((node, event))
        if queue is None:
            queue = self._queues[node, event] = deque()
            self._runtime.spawn(self._send_all, queue, node, event)
        queue.append(request)
        return request

    async def _send_all(self, queue: deque[BatchItem], node: str, event: str) -> None:
        while queue:
            batch = [queue.popleft()]
            room = self.room(node) - batch[0].size
            while queue and len(batch) < MAX_KEYS and queue[0].size <= room:
                room -= queue[0].size
                batch.append(queue.popleft())
            answers = await self._deliver(node, event, [r.item for r in batch])
            if type(answers) is not list or len(answers) != len(batch):
                failure = (
                    answers if isinstance(answers, Unanswered) else Unanswered.UNKNOWN
                )
                answers = [failure] * len(batch)
            for request, answer in zip(batch, answers, strict=True):
                request.answer = answer
                request.wake()
        del self._queues[node, event]

    async def _deliver(self, node: str, event: str, items: list[Any]) -> Any:
        """Send a batch; return its answers, or why there are none."""
        number, room = next(self._numbers), self.room(node)
        try:
            if event != "give":
                return await self._call(node, event, items)
            return await self._call(node, event, items, number)
        except MessageTooLarge:  # the node's limit is known only once it is connected
            is_final = len(items) == 1 and self.room(node) == room
            return Unanswered.TOO_LARGE if is_final else Unanswered.NOT_SENT
        except ClusterError as error:
            if has_not_run(error) or isinstance(error, (MailboxFull, OutboxFull)):
                return Unanswered.NOT_SENT
        return (
            await self._receipt(node, number) if event == "give" else Unanswered.UNKNOWN
        )

    async def _receipt(self, node: str, number: int) -> Any:
        """Ask a node again for the answers to a `give`, since they were lost.

        The values go to no other host meanwhile, or two hosts could end up with them.
        """
        while not self._directory.is_gone(node):
            try:
                return await self._call(node, "receipt", number)
            except ClusterError as error:
                if (
                    not isinstance(error, _TEMPORARY)
                    # The holders are the live members that host entities.
                    or node not in self._directory.holders
                ):
                    break
            await trio.sleep(RETRY)
        return Unanswered.UNKNOWN

    async def _call(self, node: str, event: str, *args: Any) -> Any:
        return await self._runtime.call(node, ENTITIES, event, args, {}, TIMEOUT)
