"""The promises that each kind of violation breaks, in the worlds of durable entities.

The audits describe their kinds. See `tests/promises.py` for the stricter checks.
"""

from tests.promises import STRICTER, Promise

CALL = Promise("durable-call-once")
REPEATED = Promise("durable-call-retried")
KEY = Promise("idempotency-key-once")
POST = Promise("post-once")
REMINDER = Promise("reminder-takes-effect")
HOOK = Promise("hook-and-update-once")
LOG = Promise("log-append-once")
READ = Promise("read-is-current")
COMMITTED = Promise("answer-means-committed")
MESSAGE_ID = Promise("message-id-is-stable")
STARTS_AGAIN = Promise("durable-task-restarts")
ATTEMPTS = Promise("only-crashes-use-attempts")
STEP = Promise("stored-step-never-reruns", "replay-takes-same-path")
RACE = Promise("replay-takes-same-path")
STUCK = Promise("bug-makes-saga-stuck", "stuck-saga-resumes")
LIMIT = Promise("limit-caps-all-hosts")
FAIR = Promise("limit-is-fair")
PAUSED = Promise("pause-stops-slots")
STOPS = Promise("cancel-stops-task")
REMOVED = Promise("removed-data-leaves-store")
CONFIRMED = Promise("committed-waits")
IN_ORDER = Promise("posts-in-order")
PARKING = Promise("parking-changes-nothing")
FACT = Promise("post-beats-deadline")
PARENT = Promise("parent-cancels-children")
RESULT = Promise("child-starts-once")
KEEPS_WORKING = Promise("api-keeps-meaning")

SPIKES = {
    "counted": [CALL, POST, HOOK],
    "refused": [Promise("not-run-is-retryable")],
    "recovers": [Promise("answers-at-capacity")],
    "room": [Promise("tasks-wait-on-full-host")],
    "goodput": STRICTER,
    "reruns": STRICTER,
    "deaths": STRICTER,
    "overtakes": STRICTER,
}

BANK = SPIKES | {
    "total": [POST],
    "once": [
        CALL,
        KEY,
        POST,
        Promise("failed-call-changes-nothing"),
        Promise("unknown-once-or-never"),
    ],
    "posts": [POST],
    "order": [IN_ORDER],
    "reminders": [REMINDER],
    "direct-calls": [
        CONFIRMED,
        KEY,
    ],
    "keys": [KEY],
    "answers": [COMMITTED],
    "linearizable": [READ],
    "statements": [LOG],
    "pages": [LOG],
    "erasure": [REMOVED],
    "pause": [REPEATED],
    "errors": [REPEATED],
}

TRIALS = {
    "begins": [STARTS_AGAIN],
    "deleted": [REMOVED, STOPS],
}

WORKSHOPS = (
    SPIKES
    | TRIALS
    | {
        "once": [CALL, POST, REMINDER, HOOK],
        "progress": [CALL, POST, REMINDER, STARTS_AGAIN],
        "present": [CONFIRMED],
        "ids": [MESSAGE_ID],
        "given-up": [ATTEMPTS],
        "waste": STRICTER,
        "pauses": STRICTER,
        "doomed": STRICTER,
        "answers": STRICTER,
        "contact": STRICTER,
        "tries": STRICTER,
    }
)

WAITS = Promise("stored-work-survives")
HELD = Promise("host-killing-work-held")
FAILS_ON = Promise("step-is-retried")

RELEASES = SPIKES | {
    "progress": [
        HELD,
        STUCK,
        STARTS_AGAIN,
    ],
    "once": [POST, REMINDER, HOOK, MESSAGE_ID],
    "order": [
        WAITS,
        IN_ORDER,
    ],
    "compensated": [WAITS, FAILS_ON],
    "deadline": [FACT],
    "moved": [STUCK],
    "given-up": [WAITS, ATTEMPTS],
    "gives-up": [ATTEMPTS],
    "kills": [HELD],
    "freezes": [HELD, Promise("failing-work-backs-off")],
    "neighbours": STRICTER,
    "money": [
        MESSAGE_ID,
        KEEPS_WORKING,
    ],
    "late": [KEEPS_WORKING],
    "goes-on": [PARENT],
    "outcome": [KEEPS_WORKING],
    "paths": [RACE],
    "line": [
        Promise("queued-runs-in-order"),
        IN_ORDER,
    ],
    "result": [RESULT],
    "restored": STRICTER,
}

BATCHES = SPIKES | {
    "agree": [Promise("pause-commits-with-state")],
    "paused": [PAUSED],
    "priority": [Promise("highest-priority-first")],
    "line": [*RELEASES["line"], HOOK],
    "secret": STRICTER,
    "retry": STRICTER,
    "concurrency": [LIMIT],
    "per_key": [LIMIT],
    "per_host": [LIMIT],
    "rate": [LIMIT],
    "order": [FAIR],
    "turns": [FAIR],
    "once": [RESULT, POST, KEY],
    "result": [RESULT],
    "progress": [STARTS_AGAIN, PARENT, PAUSED],
    "rows": STRICTER,
    "waste": STRICTER,
    "memory": STRICTER,
    "idle": STRICTER,
}

ROSTER = {
    "kept": [Promise("healthy-host-keeps-tasks")],
    "progress": [Promise("wait-ends"), STARTS_AGAIN, POST, REMINDER],
    "once": [POST, REMINDER, HOOK],
    "meet": [Promise("hosts-meet-through-store")],
    "settle": [Promise("hosts-settle")],
    "idle": [Promise("idle-hosts-write-nothing")],
    "blackout": STRICTER,
    "pause": STRICTER,
    "callers": STRICTER,
    "doubled": [Promise("starts-repeat-no-step")],
    "lost": [Promise("saving-hosts-meet")],
    "masters": [Promise("starts-elect-one-master")],
    "channel": [Promise("first-message-arrives")],
    "elected": [Promise("nodes-agree")],
    "calls": STRICTER,
}
