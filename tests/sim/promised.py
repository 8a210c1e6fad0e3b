"""The promises that several worlds of this folder guard."""

from tests.promises import Promise

DELIVERED = Promise("cast-is-handled")
REPORTED = Promise("lost-cast-leaves-trace")
CALLED_ONCE = Promise("call-at-most-once")
NOT_SENT = Promise("call-ends-in-time")
UNDELIVERED = Promise("undelivered-event")
IN_TIME = Promise("call-ends-in-time")

AT_MOST_ONCE = Promise("call-at-most-once")
ONE_ENTITY = Promise("one-entity-per-key")
MOVED = Promise("move-loses-nothing")
SAVED = Promise("save-is-never-lost")
ONLY_A_PAUSE = Promise("restart-is-a-pause")
