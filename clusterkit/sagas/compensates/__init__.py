"""The deprecated `@saga(compensates=True)`, whose method reverses its own steps under `except`.

A cancel does not cut such a saga. It is a *request*, which makes one of its verbs fail.
The failure is stored in the step's row like any other. So a later start needs no timing to
repeat it, and the saga takes a path that a failed step could have led it to anyway.

    debit ── credit ──────────────────►   asked during `credit`: its try ends, and stands
    debit ─┬ credit: Cancelled ─ refund   asked during `debit`: `credit` never begins

A condition that holds comes before a request, as it comes before a deadline. So a `run.until`
whose condition is true returns its value, and the request is left for a later verb.

Two places choose this package: `sagas/launch.py` for a run, and `DurableTasks.cancel_record`
for a cancel.
"""
