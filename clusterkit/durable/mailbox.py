"""`DurableMailbox`: a mailbox that notices calls which matter to the running turn.

Two kinds of call matter. A call that carries a post from outside a turn is stored at once,
without waiting for the running turn (`outside_posts`). A repeat of the running call will
need its answer, so the turn has to store that answer (`answers`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.durable.answers.call_attempt import header_of
from clusterkit.runtime.process.mailbox import Mailbox
from clusterkit.wire.durable_call import may_be_post_or_repeat
from clusterkit.wire.messages import ARGS, CALL, KIND

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.runtime.process.mailbox import Item
    from clusterkit.wire.durable_call import CallHeader


class DurableMailbox(Mailbox):
    """The mailbox of a durable entity.

    Attributes:
        posts: The posts from outside that may still be queued, by the `id` of the record.
        on_post: Called when such a post arrives.
    """

    __slots__ = ("_repeats", "on_post", "posts")

    def __init__(self, mark: int, byte_mark: int) -> None:
        super().__init__(mark, byte_mark)
        self.posts: dict[int, Item] | None = None
        self.on_post: Callable[[], None] | None = None
        self._repeats: set[tuple[bytes, int]] | None = None

    def put(self, item: Item) -> None:
        """Queue an item, and record the item if it is a post or a repeat."""
        if not self.queue:
            self.posts = self._repeats = None
        super().put(item)
        record = item[0]
        if record[KIND] != CALL or not may_be_post_or_repeat(record[ARGS]):
            return
        if (header := header_of(record)) is None:
            return
        if header.is_post:
            self.posts = self.posts or {}
            self.posts[id(record)] = item
            if self.on_post is not None:
                self.on_post()
        elif header.is_repeat:
            self._repeats = self._repeats or set()
            self._repeats.add((header.caller, header.number))

    def take_post(self) -> Item | None:
        """Remove and return the oldest post from outside; None if none is queued."""
        while self.posts:
            item = self.posts.pop(next(iter(self.posts)))
            if self.remove(item):
                return item
        return None

    def forget_repeat(self, header: CallHeader) -> bool:
        """Return whether a repeat of a call has arrived, and drop the note of it."""
        if self._repeats is None or (header.caller, header.number) not in self._repeats:
            return False
        self._repeats.remove((header.caller, header.number))
        return True
