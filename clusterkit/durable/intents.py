"""`Intent`: a stored note that a reminder, post or hook is about to use `ExactlyOnce`.

    commit of the intent ──► the application's SQL ──► the turn's commit, which removes it

So a leftover intent means that the application's SQL may have committed although the turn
has not. The intent also records when it was first stored. The next run of the entity
repeats such a reminder or post before any other message.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from clusterkit.durable.turn import Turn
from clusterkit.errors import ConfigError
from clusterkit.store.setup.schema import INTENTS
from clusterkit.store.state.statements import CommitStatement, LoadSubquery, given_ctids

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from clusterkit.durable.activation import DurableActivation
    from clusterkit.entities.reminders.schedule import Schedule

OF_REMINDER: Final = "reminder/"
OF_POST: Final = "post/"
OF_HOOK: Final = "hook/"
"""The id of an intent's row is one of these prefixes, followed by the reminder's name, the
post's id or the task's id."""

STORED_INTENTS: Final = LoadSubquery(
    {"id": str, "message_id": str, "since": int},
    "select id, message_id, since from ck_intent where kind = wanted.kind and key = wanted.key",
)
_WRITTEN: Final = CommitStatement(
    "intended",
    {"id": str, "message_id": str, "since": int},
    """insert into ck_intent (kind, key, id, message_id, since)
    select kind, key, id, message_id, since from given where true on conflict (kind, key, id)
    do update set message_id = excluded.message_id, since = excluded.since""",
)
_REMOVED: Final = CommitStatement(
    "fulfilled",
    {"id": str},
    f"delete from ck_intent where {given_ctids('ck_intent', 'id')}",  # noqa: S608
    sqlite="delete from ck_intent where (kind, key, id) in (select kind, key, id from given)",
)


class StoredIntent(NamedTuple):
    """A row of `ck_intent`.

    `deferred` has the changes that `init` has made to the intent's reminder. They are
    applied once the reminder's handler has succeeded.
    """

    message_id: str
    since: int
    deferred: dict[str, Schedule | None]


class Intent:
    """The intent of one turn. It is stored only if the turn uses `ExactlyOnce`.

    Attributes:
        since: The store's time when a try of this message first stored the intent; None
            until then.
        may_stand: Whether SQL of this or an earlier try may have been committed.
        refusal: An error that fails the turn even if the handler catches it; see `hold`.
    """

    def __init__(self, row_id: str) -> None:
        self._id = row_id
        self.since: int | None = None
        self.may_stand = False
        self.refusal: Exception | None = None

    def __repr__(self) -> str:
        return f"<Intent {self._id!r} since {self.since}>"

    @property
    def is_of_hook(self) -> bool:
        """Whether the intent belongs to a task's completion hook."""
        return self._id.startswith(OF_HOOK)

    @property
    def is_of_post(self) -> bool:
        """Whether the intent belongs to a post."""
        return self._id.startswith(OF_POST)

    def attach(self, turn: Turn) -> None:
        """Attach this intent to a turn, and adopt what an earlier try has stored."""
        turn.intent = self
        if turn.activation.intents:
            self.since = stored_since(turn.activation, self._id, turn.message_id)
            self.may_stand = self.since is not None

    async def run(self, turn: Turn, handler: Callable[[], Awaitable[object]]) -> None:
        """Run the handler of a turn, and remove the intent unless it is still needed."""
        activation = turn.activation
        self.attach(turn)
        try:
            await handler()
        except Exception:
            if self.since is not None and not self.may_stand:
                await activation.gate.wait_for_ended()
                discard(activation, self._id)
            raise
        if self.refusal is not None:
            raise self.refusal
        if self.since is not None:
            await activation.committed()  # one commit cannot change a row twice
        forget(turn, self._id)

    def store(self, turn: Turn) -> None:
        """Queue the commit of the intent, ahead of its turn.

        Raises:
            ConfigError: The intent belongs to a reminder, and the host cannot use
                `ck_intent`.
        """
        activation, ahead = turn.activation, Turn(turn.activation)
        if reason := activation.durables.tables.missing.get(INTENTS):
            if self.is_of_post:
                return
            if not self.is_of_hook:
                self.refusal = ConfigError(
                    f"{reason}; then restart the hosts", may_pass=True
                )
                raise self.refusal
            # A task's id is its start time.
            self.since = int(self._id.removeprefix(OF_HOOK))
        elif self.since is None:
            self.since = activation.durables.tables.clock.at_most()
            stored = StoredIntent(turn.message_id, self.since, {})
            activation.intents = {**(activation.intents or {}), self._id: stored}
            ahead.add(_WRITTEN, (self._id, turn.message_id, self.since))
            activation.gate.add(ahead)

    def hold(self, error: Exception) -> None:
        """Make the turn fail with this error, even if its handler catches the error."""
        self.refusal = error


def stored_since(
    activation: DurableActivation, row_id: str, message: str
) -> int | None:
    """Return when an intent was stored, if it belongs to this message; otherwise None."""
    stored = (activation.intents or {}).get(row_id)
    return stored.since if stored and stored.message_id == message else None


def forget(turn: Turn, row_id: str) -> None:
    """Make a turn's commit remove an intent, if that intent is stored."""
    if (stored := turn.activation.intents) and row_id in stored:
        turn.after_undo(partial(stored.__setitem__, row_id, stored.pop(row_id)))
        turn.add(_REMOVED, (row_id,))


def discard(activation: DurableActivation, row_id: str) -> None:
    """Remove an intent in a separate turn, so that a rollback of the open turn cannot undo it."""
    forget(turn := Turn(activation), row_id)
    activation.gate.add(turn)
