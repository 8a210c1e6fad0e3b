"""The promises that each kind of violation breaks, in the world of rooms.

See `tests/promises.py` for the stricter checks.
"""

from tests.durable.promised import ATTEMPTS, COMMITTED, HOOK, POST, STARTS_AGAIN
from tests.promises import STRICTER, Promise

GOES_ON = Promise(
    "reference/api.md#Subscription",
    "The loop goes on through moves, crashes and lost connections",
)

ROOMS = {
    "order": [
        Promise(
            "reference/api.md#ActorRef.subscribe",
            "Each event arrives once and in order. After any gap the next update is a new snapshot",
        )
    ],
    "committed": [
        COMMITTED,
        Promise(
            "explanation/entities.md#Promises", "what save has committed is never lost"
        ),
        Promise(
            "how-to/feeds.md#Publish",
            "The events of a handler leave when it ends, and in a DurableEntity after the commit",
        ),
    ],
    "readable": [
        Promise(
            "reference/durable-entities.md#New keys",
            "snapshots and ref.read do not see what init appends to a new or deleted key",
        )
    ],
    "final": [GOES_ON],
    "errors": [GOES_ON],
    "presence": [
        Promise(
            "how-to/feeds.md#Who is watching", "its method handle_info gets each change"
        )
    ],
    "turns": [
        Promise(
            "how-to/background-tasks.md#Change the state",
            "it waits in the mailbox like a message, and then runs alone",
        ),
        Promise("reference/api.md#feed", "It runs between two handlers"),
    ],
    "mail": [
        POST,
        Promise("explanation/entities.md#Promises", "loses no value and no cast"),
    ],
    "smooth": [
        Promise("how-to/deploy.md#Rolling restart", "their callers notice only a pause")
    ],
    "starts": [
        Promise("reference/api.md#BoundTask.start", "the task begins after the commit"),
        Promise(
            "reference/api.md#BoundTask.start", "It is running already under this key"
        ),
    ],
    "hooks": [
        HOOK,
        Promise(
            "how-to/background-tasks.md#Change the state",
            "A cancelled task gets no further turn",
        ),
    ],
    "lost": [STARTS_AGAIN, HOOK],
    "outcomes": [
        ATTEMPTS,
        Promise(
            "how-to/background-tasks.md#Start and cancel",
            "runs when the task has ended. run.outcome is then done, cancelled or failed",
        ),
    ],
    "attempts": [
        Promise(
            "reference/api.md#TaskRun.attempt",
            "It rises each time that a durable task starts again",
        )
    ],
    "grace": [
        Promise("reference/api.md#task", "for which a move or a shutdown waits for it")
    ],
    "gaps": STRICTER,
}
