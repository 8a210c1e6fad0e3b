"""Checks that a turn or step may use `ExactlyOnce`: its id, its entity's state and its age."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from clusterkit.clock import SECOND
from clusterkit.errors import ConfigError
from clusterkit.sagas.steps.step_try import current_try
from clusterkit.store.state.rows import check_text

if TYPE_CHECKING:
    from clusterkit.durable.intents import Intent
    from clusterkit.durable.turn import Turn
    from clusterkit.sagas.steps.step_try import StepTry

MAX_ID: Final = 500

_POST_ID: Final = re.compile(r"post-\d+-(?P<posted>[0-9a-f]+)")
"""Matches the ids that `Post.message_id` returns."""


def checked_key(key: str) -> str:
    """Return an id as plain text; raise `ConfigError` if the table cannot keep it."""
    key = check_text(key, "the id for ExactlyOnce", MAX_ID)
    if not key:
        raise ConfigError("the id for ExactlyOnce is empty; pass self.message_id")
    return key


def check_id(key: str, turn: Turn | None, keep: float) -> set[str]:
    """Refuse an id that cannot work. Return the ids that this turn or try has used.

    Raises:
        ConfigError: The id is random or used twice, or the post is older than `keep`.
    """
    work = current_try() or turn
    if work is None:
        return set()
    if work is turn:
        _check_message(key, turn, keep)
    if work.once_ids is None:
        work.once_ids = set()
    if key in work.once_ids:
        raise ConfigError(
            f"ExactlyOnce got the id {key!r} twice in one turn or step, and would skip "
            'the second function; add a suffix, as in f"{self.message_id}/stock"'
        )
    return work.once_ids


async def confirm_turn(turn: Turn) -> None:
    """Store the turn's intent, and wait until the store confirms that its state is current.

    An *intent* is a stored note that the turn is about to run the application's SQL.

    Raises:
        NotSaved: The state is stale, or an earlier turn has failed.
    """
    if turn.intent is not None and turn.intent.is_of_post and not turn.has_ended:
        await turn.ask_store("ExactlyOnce", turn.activation.durables.tables.add_intents)
    if turn.intent is not None and not turn.has_ended:
        turn.intent.store(turn)
    await turn.activation.confirm_state()


def overdue_work(
    step: StepTry | None, turn: Turn | None, keep: float
) -> StepTry | Intent | None:
    """Return the current step, reminder or hook, if it may have run over `keep` seconds ago."""
    work: StepTry | Intent
    if step is not None:
        work, activation = step, step.runner.tasks.activation
    elif turn is not None and turn.intent is not None and not turn.intent.is_of_post:
        work, activation = turn.intent, turn.activation
    else:
        return None
    oldest = activation.durables.tables.clock.at_least() - keep * SECOND
    return work if work.since is not None and work.since < oldest else None


def forgotten(key: str, keep: float) -> ConfigError:
    """Return the error for work that is so old that `ExactlyOnce` may have forgotten its id."""
    insert, quoted = "insert into ck_once values", key.replace("'", "''")
    return ConfigError(
        f"ExactlyOnce may have run this id more than keep={keep:g} s ago, and forgotten "
        f"it. If its SQL has taken effect, run `{insert} ('{quoted}', 0, 'null')`, with "
        f"its result as JSON in place of null. If not, run `{insert} ('run:{quoted}', 0, "
        "null)`. Then retry",
        may_pass=True,
    )


def _check_message(key: str, turn: Turn, keep: float) -> None:
    name = turn.activation.name
    if turn.has_random_id_in(key):
        raise ConfigError(
            f"self.message_id is random in this turn of {name}, so ExactlyOnce cannot "
            "recognise a repeat; use it in a post, a reminder or run.step(…)"
        )
    post = turn.has_stable_id and _POST_ID.fullmatch(turn.message_id)
    now = turn.activation.durables.tables.clock.at_least
    if post and now() - int(post["posted"], 16) > keep * SECOND:
        raise ConfigError(
            f"this post to {name} is older than keep={keep:g} s, so ExactlyOnce "
            "may have forgotten it; check whether its SQL has taken effect, and then "
            "drop the post, or raise keep and retry it"
        )
