"""Runs the tasks of any actor. `sagas` adds the storage of durable tasks.

A task runs beside the actor's messages, and belongs to one instance, with which it ends.
It has the actor to itself only in `run.turn()`, which the mailbox treats as one message.
A task that ignores its cancellation is abandoned, so it cannot keep its actor from
stopping.
"""
