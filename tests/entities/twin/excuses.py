"""All that the world does not demand. Each is a sentence of `docs/promises.md`."""

PAUSE = "changes nothing that its users observe, apart from pauses."
"""Work may be late, and ticks may be missing, by the time of an event and `SETTLING`."""

LAST_HOST = "Without a store, one host must keep running."
"""No such case stops its last host."""

NO_HOST = "While no host runs, nobody answers."
"""Users wait for a ready host, the last host waits for their requests, and a watcher
subscribes again."""

LOST_NEWS = "A message on a channel may not be delivered."
"""A message that is sent in a pause may be missing."""

NOT_STARTED = (
    "So the work that `init` begins is sure to go on only for a key in `always`, and for "
    "the ticks and loops of timers of an entity with `idle = math.inf`."
)
"""The ticks, loops and offers of other entities are not judged."""

YOUNG_LOOP = "once a timer of that loop has set the next one"
"""If the last host stops before a loop's first timer, that loop may wait for a message."""

REPEATED_REMINDER = "A non-durable entity's reminder takes effect at least once."
"""Such an entity ignores a reminder that its state has counted."""

REPEATED_STEP = (
    "So pass an idempotency key, such as `message_id`, to each external service that "
    "you call."
)
"""The outside world counts a step or an undo once for each `message_id`."""
