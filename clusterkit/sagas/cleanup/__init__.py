"""The *cleanup* of a saga: its code under `finally`, in an `__aexit__`, or handling its cancel.

**After a saga's cancel, or the end of its method, only cleanup begins steps; anywhere else the
saga gets the cancellation.**

    cancel ─► the run is ─► probe ─► the cleanup ─► the runs that ─► undos ─► hook
              interrupted     │      is stored      clean up           ▲
                              └────── no such step ────────────────────┘

1. A cancel interrupts the saga's run, whatever blocks that run is in. The run begins no step.
2. A *probe* is a replay that stores nothing and calls no step's function. It only finds out
   whether the cancellation leads to a step of a cleanup. There is no probe if the interrupted
   run has shown that it does not, or if the saga was stuck. A probe that fails finds nothing, so
   a saga that cannot be replayed still ends.
3. If the probe finds such a step, a commit stores the open row `CLEANUP`. The saga is then stored
   like a cancelled saga with `undo=True`, even if it lacks that option. So it can be parked or
   stuck, and an operator's second cancel reaches it. A release that does not know the row goes
   straight to the undos, if there are any, and to the hook.
4. Each further run replays the method, and cancels it at the same steps as the probe did. The steps
   of the cleanup are ordinary steps. When the method has ended, a commit finishes the row.

`phases.py` decides which run is next, `runner.py` follows the method in a probe or a cleanup, and
`blocks.py` tells which code cleans up. If only a branch is cancelled, nothing is replayed:
`shields.py` lets its cleanup finish in the same run.
"""
