"""Repeats a post whose try was interrupted after it had stored an intent.

An intent records that the handler is about to run SQL under `ExactlyOnce`. The commit of a
try removes the intent, even if the handler has failed. So a post that waits for its next
try, or has failed for good, has no intent and does not delay any call.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from clusterkit.durable import intents
from clusterkit.durable.posts.delivery import PostDelivery
from clusterkit.durable.posts.post import UNFINISHED, Post
from clusterkit.durable.posts.reads import HAS_FAILED
from clusterkit.errors import StoreError
from clusterkit.runtime.process.mailbox import CALLBACK
from clusterkit.store.state.statements import LoadSubquery

if TYPE_CHECKING:
    from clusterkit.durable.activation import DurableActivation

_POSTS: Final = """select id, due, sender, posted, tries, data from ck_post
    where kind = wanted.kind and key = wanted.key"""
INTERRUPTED: Final = LoadSubquery(
    {"id": int, "due": int, "sender": str, "posted": int, "tries": int, "data": bytes},
    f"""{_POSTS} and {HAS_FAILED} and error = '{UNFINISHED}'
    union all {_POSTS} and due = 0 and id = (
      select max(cast(substr(id, 6) as bigint)) from ck_intent
      where kind = wanted.kind and key = wanted.key and substr(id, 1, 5) = '{intents.OF_POST}')""",  # noqa: S608
)
"""Reads the posts that may have been interrupted: those whose try was counted in advance
and has not ended, and a post that has an intent but has never failed."""


def repeat_first(activation: DurableActivation, row_id: str) -> None:
    """Repeat an interrupted post before any other message.

    The handler's SQL may already have committed. If another message changed the state
    first, the repeat could reach a decision that contradicts that SQL.
    """
    activation.mailbox.put_first([CALLBACK, partial(_repeat, activation, row_id)])


async def _repeat(activation: DurableActivation, row_id: str) -> None:
    gate, tables = activation.gate, activation.durables.tables
    await gate.wait_for_ended()
    try:
        rows = await tables.read(INTERRUPTED, activation.kind.name, activation.key)
    except StoreError as error:
        await gate.wait_for_ended()
        gate.fail(error)
        return
    for post in (Post._make((*row, True)) for row in rows):
        if intents.stored_since(activation, row_id, post.message_id) is not None:
            restored = activation.durables.posts.with_prior_tries(activation.name, post)
            # If this host's earlier try failed only at its commit, the post did not crash
            # the host, so do not count it in advance again. Otherwise two hosts could keep
            # invalidating each other's tries with those commits.
            turn = await PostDelivery(activation, restored, tables.now).run(
                count_in_advance=restored is post, with_count=lambda _: None
            )
            if turn is None:
                return
            activation.end(turn)
    # The intent is still there if no handler has run.
    intents.discard(activation, row_id)
    await gate.wait_for_ended()
    if activation.inbox is not None:
        activation.inbox.end()  # the inbox may have read the same post
    activation.wake_for_posts()
