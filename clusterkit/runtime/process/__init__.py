"""One running actor: its mailbox, message loop, crashes and restarts.

`mailbox.py` queues the messages, `loop.py` takes them, and `dispatch.py` runs their
handlers. `process.py` starts, stops and restarts the actor. When a mailbox fills up,
`backpressure.py` sends a Choke, and the sending node holds that actor's casts in its
outbox.

`open_scopes.py` keeps an actor's nurseries open between its methods. `handler_code.py`
tells whether code belongs to the current handler. `instance_end.py` removes an instance's
hooks and channel handlers when it ends.

An actor that uses a background task gets a `Tasks` for that instance (`tasks/`,
`tasks/run.py`, `tasks/turn.py`). The registry keeps it, so other actors pay no memory. A
handler that cancels a task runs the task's hook itself, because a hook in the mailbox
would wait for that handler.

`timers.py` serves `send_after`, and the time limits of a stopping actor and of a
cancelled task.

`instance_check.py` refuses objects that cannot run. `lifecycle.py` lets others await a
start or stop, and `disowned.py` frees the name after a cancelled start. `supervised.py`
is the process of a supervisor or its child, and `restart_strategy.py` picks the children
that restart. `concurrent_handlers.py` runs handlers beside the loop, and `time_slices.py`
makes busy actors yield.

`stuck_handlers.py` logs a handler that awaits for too long. `crash_log.py` logs one that
raises, `crash_hints.py` adds a remedy, and `crash_history.py` keeps the latest for the
dashboard.
"""
