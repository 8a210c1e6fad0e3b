"""For each law of the drawn programs, the promises of the manual that it guards."""

from tests.durable.promised import (
    HOOK,
    KEEPS_WORKING,
    LIMIT,
    MESSAGE_ID,
    RACE,
    STARTS_AGAIN,
    STEP,
    STOPS,
)
from tests.promises import STRICTER, Promise

from .comparison import MARGINS

UNDONE = Promise(
    "If a saga with undo=True fails or is cancelled, exactly the steps with undo= that may have acted are undone, newest first, before the hook"
)
DROPPED = Promise("If it returns, only steps whose results it never got are undone")
RETRIED = Promise(
    "An undo gets its step's arguments and any result, and is retried until it returns or an operator skips it"
)
FINAL = Promise(
    "A cancel or deadline waits for a final=True step. Once that may have acted, its saga's earlier steps stay"
)
AWAITED = Promise("new steps wait for a cancelled try")

PROMISES = dict.fromkeys(MARGINS, STRICTER) | {
    "error": [STEP],
    "progress": [STARTS_AGAIN, RETRIED],
    "health": [STEP, RACE],
    "same_outcome": [STEP, RACE],
    "no_repeat": [STEP],
    "message_ids": [MESSAGE_ID],
    "results": [STEP],
    "once": [HOOK],
    "outcomes": [UNDONE, STOPS],
    "closed_blocks": [RACE, AWAITED],
    "hook_is_last": [AWAITED, UNDONE],
    "compensations": [KEEPS_WORKING],
    "limits": [LIMIT],
    "lines": [Promise("With queue=True, runs wait in order")],
    "facts": [Promise("So does what a run.until consumes")],
    "deadlines": [
        Promise(
            "After run.timeout expires, no unshielded try or child begins in its block"
        )
    ],
    "all_undone": [UNDONE, DROPPED, RETRIED],
    "nothing_else_undone": [DROPPED, FINAL],
    "spared": [UNDONE],
    "undo_order": [UNDONE],
    "undos_come_last": [AWAITED, Promise("Undos wait for children")],
    "undo_arguments": [Promise("An undo gets its step's arguments and any result")],
    "tries_finish": [FINAL, Promise("Tries with an undo get time to finish")],
    "cancel_stops": [Promise("Once that cancel takes effect, no step begins")],
    "finals_end": [FINAL],
    "finals_return": [FINAL],
}
