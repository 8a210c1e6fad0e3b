"""The deprecated `@saga(compensates=True)`, whose method reverses its own steps under `except`.

Cancelling such a saga does not interrupt its method. Instead the cancel is a *request* to
end, which makes one of the saga's steps or waits fail, such as a call of `run.step` or
`run.sleep`. The failure is stored in the step's row like any other failure. So a replay
repeats it regardless of timing, and the saga takes a path that an ordinary failed step
could also have led to. The exceptions are an operator's cancel, a deletion and an erasure,
which do interrupt the method; see the levels in `sagas/lifecycle.py`.

    debit ── credit ──────────────────►   asked during `credit`: its try ends, and stands
    debit ─┬ credit: Cancelled ─ refund   asked during `debit`: `credit` never begins

A true condition takes precedence over a request, just as it does over a deadline. So a
`run.until` whose condition is true returns its value, and the request makes a later step or
wait fail.

Two places call into this package: `sagas/launch.py` when a run begins, and
`DurableTasks.cancel_record` when a saga is cancelled.
"""
