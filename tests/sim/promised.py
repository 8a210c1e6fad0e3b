"""The promises that several worlds of this folder guard."""

from tests.promises import Promise

DELIVERED = Promise("reference/api.md#ActorRef.cast", "exactly once and in order")
REPORTED = Promise(
    "reference/api.md#ActorRef.cast",
    "Messages that are refused or dropped are reported by an event",
)
CALLED_ONCE = Promise(
    "reference/api.md#ActorRef.call",
    "The handler runs at most once. Messages from this node reach the actor in the order in which they were sent",
)
NOT_SENT = Promise(
    "explanation/delivery.md#Outcomes of a call",
    'NodeDown with the outcome "not sent" | No',
)
UNDELIVERED = Promise(
    "reference/api.md#events.Undelivered",
    "A peer's process ended before it acknowledged n casts",
)
IN_TIME = Promise("reference/api.md#ActorRef.within", "Seconds that a call may take")

AT_MOST_ONCE = Promise(
    "explanation/entities.md#Promises", "A call or cast runs at most once"
)
ONE_ENTITY = Promise(
    "explanation/entities.md#Promises",
    "A key has one running entity while all hosts reach each other",
)
MOVED = Promise("explanation/entities.md#Promises", "loses no value and no cast")
SAVED = Promise(
    "explanation/entities.md#Promises", "what save has committed is never lost"
)
ONLY_A_PAUSE = Promise(
    "how-to/deploy.md#Rolling restart", "their callers notice only a pause"
)
