"""For each law of the drawn programs, the promises of the manual that it guards."""

from tests.durable.promised import (
    FACT,
    HOOK,
    KEEPS_WORKING,
    KEY,
    LIMIT,
    LOG,
    MESSAGE_ID,
    PARKING,
    POST,
    RACE,
    SPIKES,
    STARTS_AGAIN,
    STEP,
    STOPS,
    STUCK,
    TRIALS,
)
from tests.promises import STRICTER, Promise

from .comparison import MARGINS

UNDONE = Promise("failed-saga-is-undone")
DROPPED = Promise("abandoned-step-is-undone")
RETRIED = Promise("undo-arguments-and-retries")
FINAL = Promise("cancel-waits-for-final-step", "final-step-keeps-earlier-steps")
FINAL_CHILD = Promise("final-child")
NAMED = Promise("leftover-steps-logged")
CYCLE = Promise("child-skips-queue-in-cycle")
CLEANUP = Promise("cancel-runs-finally", "branch-cleans-up")
EACH = Promise("each-item-once")
AWAITED = Promise("steps-wait-for-cancelled-try")

PROMISES = dict.fromkeys(MARGINS, STRICTER) | {
    "error": [STEP],
    "progress": [STARTS_AGAIN, RETRIED, CYCLE],
    "health": [STEP, RACE],
    "same_outcome": [STEP, RACE, PARKING],
    "no_repeat": [STEP],
    "message_ids": [MESSAGE_ID],
    "results": [STEP],
    "once": [HOOK],
    "outcomes": [UNDONE, STOPS, STUCK],
    "closed_blocks": [RACE, AWAITED],
    "hook_is_last": [AWAITED, UNDONE],
    "compensations": [KEEPS_WORKING],
    "limits": [LIMIT],
    "lines": [
        Promise("queued-runs-in-order"),
        CYCLE,
    ],
    "facts": [Promise("until-change-once")],
    "deadlines": [Promise("timeout-stops-new-work")],
    "all_undone": [UNDONE, DROPPED, RETRIED],
    "nothing_else_undone": [DROPPED, FINAL],
    "spared": [UNDONE],
    "undo_order": [UNDONE],
    "undos_come_last": [
        AWAITED,
        Promise("undos-wait-for-children"),
    ],
    "undo_arguments": [Promise("undo-arguments-and-retries")],
    "tries_finish": [
        FINAL,
        Promise("running-try-may-finish"),
    ],
    "cancel_stops": [Promise("cancel-stops-new-steps")],
    "finals_end": [FINAL, FINAL_CHILD],
    "finals_return": [FINAL, FINAL_CHILD],
    "done_steps": STRICTER,
    "orders_end_whole": [UNDONE, DROPPED, FINAL, FINAL_CHILD, NAMED],
    "doubts_are_logged": [NAMED],
    "waiting_orders_are_listed": [STUCK],
    "arguments_stay": [Promise("arguments-keep-parameters")],
    "deletions_leave_orders_whole": [UNDONE],
    "stops_are_due": [STUCK],
    "unclear_tails_stop": [FINAL],
    "tails_finish": [FINAL],
    "unsaid_children_stop": [FINAL_CHILD],
    "arguments_are_copies": [STEP],
    "undos_keep_their_values": [Promise("replaced-undo-values")],
    "overlaps_are_requested": [CYCLE],
    "timers_stop": [PARKING],
    "cleanups_run": [CLEANUP],
    "cleanup_is_last": [PARKING, AWAITED, RACE],
    "only_cleanup_follows": [STOPS],
    "all_items": [EACH],
    "finished_items_rest": [EACH],
    "windows": [EACH],
    "cancel_begins_no_item": [STOPS],
    "item_errors": [EACH, RACE],
    "bare_posts": [Promise("bare-message-once")],
    "stored_steps": [STEP, STOPS],
    "stale_hosts": STRICTER,
    "stored_results": [STEP],
    "books": [HOOK, POST, LOG, KEY],
    "listed": [STUCK],
    "not_early": [Promise("deadline-never-early")],
    "steady_time": STRICTER,
    "facts_win": [FACT],
    "prompt": STRICTER,
    "waste": STRICTER,
    "rows": STRICTER,
}
PROMISES |= SPIKES | TRIALS
