"""One running actor: its mailbox, message loop, crashes and restarts.

`mailbox` queues the messages, `loop` takes them, and `dispatch` runs their handlers.
`process` starts, stops and restarts the actor. When a mailbox fills up, `backpressure`
sends a Choke, and the sending node holds that actor's casts in its outbox.

`open_scopes` keeps an actor's nurseries open between its methods. `handler_code` tells
whether code belongs to the current handler. `instance_end` removes an instance's hooks and
channel handlers when it ends.

An actor that uses a background task gets a `Tasks` for that instance (`tasks`, `tasks.run`,
`tasks.turn`). The registry keeps it, so other actors pay no memory. A handler that
cancels a task runs the task's hook itself, because a hook in the mailbox would wait for
that handler.

`timers` serves `send_after`, and the time limits of a stopping actor and of a cancelled
task.
"""
