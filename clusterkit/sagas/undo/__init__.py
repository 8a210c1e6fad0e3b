"""The undos of a saga with `undo=True`. They run after its method, and need no replay.

    the method's runs                                   the runs that undo
    declare ─ try ─ store ─ … ─► the end is stored ───► children ─ undos, newest first ─► hook
                                 running tries finish

1. Before a step's first try, a commit *declares* its undo: it stores the row of that undo,
   with the method and the arguments (`declaration`). So each step that may have acted has
   such a row. For a final step, that commit marks the step's own row (`final_steps`).
2. The *end* is a cancel, which `TaskStatus.asked` stores (`requests`), or the row `END` with
   the method's failure or result (`forward`). Both wait for the marked steps. After the end
   no verb begins, and the method never starts again.
3. A try with an undo is shielded from the cancellation of its verb (`guard`). The run is cut
   when the last such try and its threads have ended.
4. The next run has `unwind` as its method. It runs the undos that are due (`effects`), each as
   an ordinary step, which is retried, parked, moved and listed as any other. That run ends as
   the row `END` says.

A saga that returns with the results of all its steps skips 2 to 4.
"""
