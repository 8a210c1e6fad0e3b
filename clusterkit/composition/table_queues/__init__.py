"""What a host offers to an application that runs tasks straight from a table of its own.

The queues of the Django app reach a node only through this package. It is private.

    host = attach_table(node, table)
    queue = host.queue(limit)
    async with queue.slot(is_wanted, is_urgent=False) as slot: ...

The application brings a `store.task_table.TaskTable`, through which operators see its tasks.
It gets a `TableHost` (`host.py`), which reads the database. The `TableHost` also has the `Pulse`
(`pulse.py`), a heartbeat in the database that tells whether another host has ended.

For each queue, the application gets a `QueueHandle` (`handle.py`), which hands out *slots*. A
slot is a permit to run tasks. It comes from the queue's `Limit`, which caps the concurrency and
the rate across all hosts.

The operators' commands and the roster (the store's list of hosts) know work only by its *kind*,
which is the name of a class of entities. So for each queue, the node must host a durable entity
class that has a saga, under the queue's name. A shutdown waits until the queue's slots are given
back, for at most the `grace` of that saga.
"""
