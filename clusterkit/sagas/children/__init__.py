"""Children: public tasks that another task starts and awaits with `run.child`.

    the parent's commit            post                the child's commit
    stores an open step     ──── START ────►     stores the task's record
    ends, or gives it up    ──── CANCEL ───►     cuts the task, or asks it to end
    finishes the step       ◄─── OUTCOME ───     ends the task

Posts are durable messages that take effect once. Those from one sender to one receiver keep
their order, so a cancel never overtakes the start of its child. The open step and the start
are in one commit, so a later run of the parent starts no second child. A parent cancels its
unfinished children when it ends, or when a cancel interrupts it, but not when it becomes
stuck. A child with `final=True` is cancelled only at the level `CUT`. `sagas/lifecycle.py`
defines the levels of a cancel.
"""
