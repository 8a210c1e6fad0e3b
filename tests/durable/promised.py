"""The promises that each kind of violation breaks, in the worlds of durable entities.

The audits describe their kinds. See `tests/promises.py` for the stricter checks.
"""

from tests.promises import STRICTER, Promise

CALL = Promise("explanation/durable-entities.md#Promised", "A call takes effect once")
REPEATED = Promise(
    "explanation/durable-entities.md#Promised",
    "clusterkit repeats it for the caller until its deadline",
)
KEY = Promise(
    "explanation/durable-entities.md#Promised", "An idempotency key takes effect once"
)
POST = Promise(
    "explanation/durable-entities.md#Promised",
    "A post takes effect once, or is set aside for an operator",
)
REMINDER = Promise(
    "explanation/durable-entities.md#Promised",
    "A reminder takes effect once each time that it is due",
)
HOOK = Promise(
    "explanation/durable-entities.md#Promised",
    "A durable task's hook takes effect once, and so does each run.update",
)
LOG = Promise(
    "explanation/durable-entities.md#Promised",
    "A log has each committed append once, in order",
)
READ = Promise(
    "explanation/durable-entities.md#Promised",
    "A read sees every turn that was answered before it began",
)
COMMITTED = Promise(
    "reference/api.md#DurableEntity", "An answer means that the turn is committed"
)
MESSAGE_ID = Promise(
    "reference/api.md#DurableEntity.message_id",
    "Each step and update of a durable task has an id of its own, and so has its hook. These are the same in each try and run",
)
STARTS_AGAIN = Promise(
    "how-to/background-tasks.md#Durable tasks",
    "If the task is cut or its node dies, it starts again",
)
ATTEMPTS = Promise(
    "reference/api.md#task", "Only two things use up one of the attempts"
)
STEP = Promise(
    "how-to/a-saga.md#A saga",
    "the saga starts from its top, and each finished step returns its stored result",
)
RACE = Promise(
    "reference/tasks.md#Branches and timers",
    "a race keeps its winner at each start. A step that the saga has cancelled stays cancelled",
)
STUCK = Promise(
    "how-to/a-saga.md#When the saga has a bug",
    "makes the saga stuck. It keeps its steps, and starts again until a fix or a rollback mends it",
)
LIMIT = Promise(
    "reference/api.md#Limit",
    "A cap on the tries of steps, which all hosts of a store share",
)
FAIR = Promise(
    "reference/api.md#Limit", "Keys take turns, and each key is first in, first out"
)

SPIKES = {
    "counted": [CALL, POST, HOOK],
    "refused": [
        Promise(
            "how-to/backpressure.md#Overload",
            "It is safe to repeat",
        )
    ],
    "recovers": [
        Promise(
            "how-to/backpressure.md#Overload", "it goes on answering at its capacity"
        )
    ],
    "room": [
        Promise(
            "reference/capacity.md#A full host",
            "A durable task needs a place on its host to begin",
        )
    ],
    "goodput": STRICTER,
    "reruns": STRICTER,
    "deaths": STRICTER,
    "overtakes": STRICTER,
}

BANK = SPIKES | {
    "total": [POST],
    "once": [CALL, KEY, POST],
    "posts": [POST],
    "order": [
        Promise(
            "how-to/send-posts.md#Send posts, and repair those that fail",
            "Posts from one sender to one receiver keep their order",
        )
    ],
    "reminders": [REMINDER],
    "direct-calls": [
        Promise(
            "reference/api.md#DurableEntity.committed",
            "wait for the earlier turns by themselves",
        ),
        KEY,
    ],
    "keys": [KEY],
    "answers": [COMMITTED],
    "linearizable": [READ],
    "statements": [LOG],
    "pages": [LOG],
    "erasure": [
        Promise(
            "reference/api.md#BoundLog.trim", "the store removes them within minutes"
        )
    ],
    "pause": [REPEATED],
    "errors": [REPEATED],
}

TRIALS = {
    "begins": [STARTS_AGAIN],
    "deleted": [
        Promise(
            "reference/api.md#DurableEntity.delete",
            "That removes its state, logs, reminders and tasks",
        )
    ],
}

WORKSHOPS = (
    SPIKES
    | TRIALS
    | {
        "once": [CALL, POST, REMINDER, HOOK],
        "progress": [CALL, POST, REMINDER, STARTS_AGAIN],
        "present": [
            Promise(
                "explanation/durable-entities.md#What may run twice",
                "waits until the store confirms that this turn sees the latest state",
            )
        ],
        "ids": [
            Promise(
                "reference/api.md#DurableEntity.message_id",
                "An id of the message that is being handled; the same if its handler runs again",
            )
        ],
        "given-up": [ATTEMPTS],
        "waste": STRICTER,
        "pauses": STRICTER,
        "doomed": STRICTER,
        "answers": STRICTER,
        "contact": STRICTER,
        "tries": STRICTER,
    }
)

SAGAS = (
    SPIKES
    | TRIALS
    | {
        "repeat": [STEP],
        "results": [STEP],
        "once": [HOOK, POST, LOG, KEY],
        "ids": [MESSAGE_ID],
        "resumes": [
            Promise(
                "reference/api.md#TaskRun.step",
                "A final failure is stored, and raised at each later start",
            ),
            Promise(
                "reference/api.md#BoundTask.cancel",
                "the task is cancelled after the commit",
            ),
        ],
        "outcome": [
            STEP,
            STUCK,
            ATTEMPTS,
            Promise(
                "reference/tasks.md#Parking and deadlines",
                "Parking runs a saga's finally blocks, but no step in them",
            ),
        ],
        "verdict": [
            RACE,
            Promise(
                "reference/api.md#TaskRun",
                "A task is not parked while it holds or awaits a lock or semaphore, while it has a timer",
            ),
        ],
        "listed": [
            Promise(
                "how-to/a-saga.md#When the saga has a bug",
                "cluster-cli tasks shows the error",
            )
        ],
        "early": [
            Promise(
                "reference/store.md#The clock",
                "after the store's clock jumps by over a second, deadlines wait until it is back",
            ),
            Promise(
                "reference/api.md#TaskRun.sleep",
                "The deadline is stored, and follows the store's clock",
            ),
            Promise(
                "reference/tasks.md#Parking and deadlines",
                "until accepts a fact that has come meanwhile",
            ),
        ],
        "progress": [STARTS_AGAIN],
        "late": STRICTER,
        "waste": STRICTER,
        "rows": STRICTER,
    }
)

WAITS = Promise(
    "reference/failures.md#Failures of stored work",
    "A sure bug or a dead host does not make clusterkit give up, reorder or compensate stored work",
)
HELD = Promise(
    "reference/failures.md#Held work", "Work that has used up its deaths is held"
)
FAILS_ON = Promise("reference/failures.md#Sure bugs", "Only these errors use a try")

RELEASES = SPIKES | {
    "progress": [
        Promise(
            "reference/failures.md#Held work",
            "Held work gets single tries, so it goes on after a rollback",
        ),
        STUCK,
        STARTS_AGAIN,
    ],
    "once": [POST, REMINDER, HOOK, MESSAGE_ID],
    "order": [
        WAITS,
        Promise("reference/failures.md#Sure bugs", "Only Rejected sets a post aside"),
    ],
    "compensated": [WAITS, FAILS_ON],
    "deadline": [
        Promise(
            "reference/tasks.md#Parking and deadlines",
            "each of its deadlines waits for the entity's earlier posts",
        )
    ],
    "moved": [
        Promise(
            "reference/tasks.md#A saga that has diverged",
            "Another step gets the function and the former arguments of a finished step",
        )
    ],
    "given-up": [WAITS, ATTEMPTS],
    "gives-up": [
        Promise(
            "reference/failures.md#Sure bugs", "The saga gives up after so many deaths"
        )
    ],
    "kills": [HELD],
    "freezes": [
        HELD,
        Promise(
            "reference/failures.md#What each failure does",
            "after further losses with pauses that grow",
        ),
    ],
    "neighbours": STRICTER,
    "money": [
        MESSAGE_ID,
        Promise(
            "reference/tasks.md#The option compensates",
            "That saga gets StepFailed once, from its wait or its next step",
        ),
        Promise(
            "reference/tasks.md#The option compensates", "A step that has begun goes on"
        ),
        Promise(
            "reference/tasks.md#The option compensates", "so a compensation finishes"
        ),
        Promise("reference/tasks.md#The option compensates", "keeps its tries"),
    ],
    "late": [
        Promise(
            "reference/tasks.md#The option compensates",
            "A parent goes on only after such children have ended",
        )
    ],
    "goes-on": [
        Promise(
            "reference/api.md#TaskRun.child",
            "The parent's end, cancel or deletion cancels its open children",
        )
    ],
    "outcome": [
        Promise(
            "reference/tasks.md#The option compensates",
            "The outcome is cancelled only if no step follows",
        )
    ],
    "paths": [
        Promise("reference/api.md#TaskRun.timeout", "each start takes the same path")
    ],
    "line": [
        Promise("how-to/a-saga.md#Queue the runs", "runs wait in order"),
        Promise(
            "how-to/send-posts.md#Send posts, and repair those that fail",
            "Posts from one sender to one receiver keep their order",
        ),
    ],
    "result": [
        Promise(
            "how-to/a-saga.md#Queue the runs",
            "Each post returns a key for its run's result",
        )
    ],
    "restored": STRICTER,
}

BATCHES = SPIKES | {
    "concurrency": [LIMIT],
    "per_key": [LIMIT],
    "per_host": [LIMIT],
    "rate": [LIMIT],
    "order": [FAIR],
    "turns": [FAIR],
    "once": [
        Promise("reference/api.md#TaskRun.child", "The child starts once"),
        POST,
        KEY,
    ],
    "result": [
        Promise(
            "reference/api.md#ActorRef.result",
            "Wait until a public task has ended, and return what it has returned",
        ),
        Promise(
            "how-to/batches.md#Fan out",
            "run.child starts a public task once, and returns its result",
        ),
    ],
    "progress": [
        Promise("how-to/batches.md#A public task", "it survives crashes and deploys"),
        Promise(
            "how-to/batches.md#Fan out",
            "When a saga ends, it cancels its open children",
        ),
    ],
    "rows": STRICTER,
    "waste": STRICTER,
    "memory": STRICTER,
    "idle": STRICTER,
}
