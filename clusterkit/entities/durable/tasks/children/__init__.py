"""Children: public tasks that another task starts and awaits with `run.child`.

    the parent's commit            post                the child's commit
    stores an open step     ──── START ────►     stores the task's record
    ends, or gives it up    ──── CANCEL ───►     cancels the task
    finishes the step       ◄─── OUTCOME ───     ends the task

Posts take effect once, and in their order. So a cancel never overtakes its start.

`child_step` is the parent's verb. `outbox` writes the posts, and `inbox` handles them.
"""
