"""The undos of a saga with `undo=True`. They run after the saga's method, and need no replay.

    the method's runs                                   the runs that undo
    declare ─ try ─ store ─ … ─► the end is stored ───► children ─ undos, newest first ─► hook
                                 running tries finish

1. Before a step's first try, a commit *declares* its undo: it stores a row for the undo, with
   the function's name and the arguments (`declaration`). So the undo of each step that may
   have acted is stored. A final step has no undo; that commit *marks* the step's own row
   instead (`final_steps`).
2. The method's *end* is stored in one of two ways. A cancel is stored in `TaskStatus.asked`
   (`requests`). A failure or a result is stored in the row `END` (`forward`). Both take
   effect only when the marked steps have finished. A cancel also waits through the plain
   steps that follow those (`tails`). After the end, no step or wait begins, and the method
   never starts again, except for the cleanup of a cancelled saga (`cleanup/`).
3. A try of a step with an undo is shielded from cancellation (`guard`). The run is
   interrupted once the last such try and its threads have ended. A try gets up to its
   `timeout`, or else `LAST_TRY` more seconds. The threads then get up to `WARN_AFTER` seconds.
4. The next run calls `unwind` instead of the method. It runs the undos that are due
   (`effects`). Each undo is an ordinary step, which is retried, parked, moved and listed like
   any other. That run then ends with the outcome in the row `END`, or as cancelled if there
   is no such row.

If the method returns after it has got the results of all its steps, the saga skips items 2 to
4.
"""
