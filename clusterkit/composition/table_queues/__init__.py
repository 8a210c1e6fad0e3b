"""What a host offers to an application that runs tasks straight from a table of its own.

This is the only way from the queues of the Django app into a node. It is private.

    host = attach_table(node, table)
    queue = host.queue(limit)
    async with queue.slot(is_wanted) as slot: ...

The application brings a `store.task_table.TaskTable`, through which operators see its tasks.
It gets a `TableHost` (`host.py`), which reads the database and has the `Pulse` (`pulse.py`).
For each queue it gets a `QueueHandle` (`handle.py`), which hands out the slots of the queue's
limit. The node must host a durable kind with a saga under the name of each queue, because the
roster and the commands know only kinds. A shutdown waits for the slots during that kind's grace.
"""
