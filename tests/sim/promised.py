"""The promises that several worlds of this folder guard."""

from tests.promises import Promise

DELIVERED = Promise(
    "An accepted cast is begun at most once, in its sender's order, and handled to its end"
)
REPORTED = Promise("Only a killed process loses casts without a trace")
CALLED_ONCE = Promise(
    "A call to a plain actor or entity runs at most once, in its sender's order"
)
NOT_SENT = Promise("an error that says whether it may have run")
UNDELIVERED = Promise(
    "Senders get Undelivered for the casts that a dead peer never acknowledged"
)
IN_TIME = Promise(
    "Within its timeout it returns the handler's value, or an error that says whether it may have run"
)

AT_MOST_ONCE = Promise("A call to a plain actor or entity runs at most once")
ONE_ENTITY = Promise("A key has one running entity while all hosts reach each other")
MOVED = Promise("A move that ends in time loses no value or cast")
SAVED = Promise("What save has committed is never lost")
ONLY_A_PAUSE = Promise("Callers of entities notice only a pause in a rolling restart")
