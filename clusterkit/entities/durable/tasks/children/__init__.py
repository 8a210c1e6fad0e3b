"""Children: public tasks that another task starts and awaits with `run.child`.

    the parent's commit            post                the child's commit
    stores an open step     ──── START ────►     stores the task's record
    ends, or gives it up    ──── CANCEL ───►     cancels the task
    finishes the step       ◄─── OUTCOME ───     ends the task

Posts take effect once, and in their order. So a cancel never overtakes its start.

`child_step.py` is `run.child` in the parent. `outbox.py` writes the three posts, and
`inbox.py` handles them. `erasure.py` tells the other side when a key is erased. The
number of children is bounded in `steps/quota.py`.
"""
