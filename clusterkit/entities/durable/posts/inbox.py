"""`Inbox`: reads the posts of one entity, and gives each a turn.

    wake ──► read ──► a step for each post ──► their commit ──► read again, or end

An inbox exists only while there is work. It reads only when its earlier turns are
committed, so no read returns a post that it has taken.

An overdue post may have ended the last host. Counting each try first would take a commit for
each post. So only the first is counted, and that commit marks the others as begun. If the
host dies then, the next one finds the marks, and counts each of these tries.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

from clusterkit.entities.durable.posts.delivery import Delivery
from clusterkit.entities.durable.posts.parts import POSTPONED_NEW
from clusterkit.entities.durable.posts.post import AT_ONCE, BEGUN, SECOND

if TYPE_CHECKING:
    from clusterkit.entities.durable.activation import DurableActivation
    from clusterkit.entities.durable.posts.post import Post
    from clusterkit.entities.durable.posts.reads import Page
    from clusterkit.entities.durable.turn import Turn

OVERDUE: Final = 1.5 * SECOND
"""A post that is so old in the first read may have ended the last host of its entity."""


class Inbox:
    """Delivers posts to one run of an entity. It begins to read at once.

    Args:
        activation: The entity, which runs.
    """

    def __init__(self, activation: DurableActivation) -> None:
        self._activation = activation
        self._office = activation.durables.posts
        self._posts: deque[Post] = deque()
        self._steps = 0
        self._has_read = False
        self._is_overdue = False  # and the posts are not marked yet
        self._ahead = 0.0  # of the node's clock
        self._may_have_more = False
        self._office.read_for(self)

    def __repr__(self) -> str:
        return f"<Inbox of {self._activation.name} posts={len(self._posts)}>"

    def wake(self) -> None:
        """Note that the store may have posts that the last read has missed."""
        self._may_have_more = True

    def now(self) -> int:
        """Return the store's time, counted on from the last read."""
        return round(self._activation.runtime.now() * SECOND + self._ahead)

    def begin_read(self) -> tuple[str, str]:
        """Return the kind and the key for a query that begins now."""
        self._may_have_more = False
        return self._activation.kind.name, self._activation.key

    def end(self) -> None:
        """Deliver nothing more. A later wake-up or look makes a new inbox."""
        self._posts.clear()
        if self._activation.inbox is self:
            self._activation.inbox = None

    def take(self, page: Page) -> None:
        """Queue the posts that a query has returned, unless they have to wait."""
        if self._activation.inbox is not self:
            return
        if self._office.contention.left(self._activation.name):
            self.end()
            return
        self._is_overdue = not self._has_read and any(
            page.now - post.posted > OVERDUE for post in page.posts
        )
        self._has_read = True
        self._ahead = page.now - self._activation.runtime.now() * SECOND
        self._posts.extend(page.posts)
        # A post that has failed comes first, and others may wait behind it.
        if page.is_full or (page.posts and page.posts[0].due != AT_ONCE):
            self.wake()
        if not page.posts:
            self._go_on()
        elif not self._steps:  # `hold_back` may have left some
            self._queue_steps()

    def _queue_steps(self) -> None:
        """Queue as many posts as messages wait, so that neither starves the other."""
        self._steps = min(len(self._posts), self.share())
        for _ in range(self._steps):
            self._activation.queue_step(self._step)

    def share(self) -> int:
        """Return how many posts may follow the messages that wait now."""
        return max(1, len(self._activation.mailbox.queue))

    async def _step(self) -> None:
        activation = self._activation
        self._steps -= 1
        if not self._posts:
            return
        post = self._posts.popleft()
        delivery = Delivery(
            activation, self._office.refunded(activation.name, post), self.now
        )
        turn = await delivery.run(
            counts_first=self.is_suspect(post), with_count=self._mark
        )
        if turn is None:
            return
        if delivery.comes_again:
            self.hold_back(post.sender)
        if not self._posts:
            turn.after_commit(self._go_on)
        elif not self._steps:
            self._queue_steps()
        activation.end(turn)

    def is_suspect(self, post: Post) -> bool:
        """Return whether a post may end the process, so that its try must count first."""
        return self._is_overdue or post.has_begun or post.due != AT_ONCE

    def _mark(self, turn: Turn) -> None:
        for post in self._posts if self._is_overdue else ():
            if post.due == AT_ONCE and not post.has_begun:
                turn.add(POSTPONED_NEW, (AT_ONCE, post.id, AT_ONCE, post.tries, BEGUN))
        self._is_overdue = False

    def hold_back(self, sender: str) -> None:
        """Leave the later posts of a sender in the store, behind one that has failed."""
        self._posts = deque(post for post in self._posts if post.sender != sender)

    def _go_on(self) -> None:
        if self._may_have_more:
            self._office.read_for(self)
        else:
            self.end()
