"""The promises that each kind of violation breaks, in the world of rooms.

See `tests/promises.py` for the stricter checks.
"""

from tests.durable.promised import ATTEMPTS, COMMITTED, HOOK, POST, STARTS_AGAIN, STOPS
from tests.promises import STRICTER, Promise

GOES_ON = Promise("snapshot-after-gap")
SHOWN = Promise("feed-shows-only-committed")

ROOMS = {
    "order": [Promise("feed-events-in-order")],
    "committed": [
        COMMITTED,
        Promise("save-is-never-lost"),
        SHOWN,
    ],
    "readable": [SHOWN],
    "final": [GOES_ON],
    "errors": [GOES_ON],
    "presence": [Promise("watchers-are-listed")],
    "turns": [
        Promise("task-writes-between-handlers"),
        Promise("snapshot-between-handlers"),
    ],
    "mail": [POST, Promise("move-loses-nothing")],
    "smooth": [Promise("restart-is-a-pause")],
    "starts": [
        STARTS_AGAIN,
        Promise("start-refuses-running-task"),
    ],
    "hooks": [HOOK, STOPS],
    "lost": [STARTS_AGAIN, HOOK],
    "outcomes": [
        ATTEMPTS,
        Promise("hook-gets-outcome"),
    ],
    "attempts": [Promise("durable-task-restarts")],
    "grace": [Promise("task-gets-grace")],
    "gaps": STRICTER,
}
