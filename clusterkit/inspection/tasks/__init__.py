"""Lists, groups and repairs durable tasks, and reads their results.

Lists come from the store, so they include tasks that no host runs. A try is not stored,
so only a task's host can say what it does at this moment.

Nothing is stored for a *group*: its id is a digest of what its tasks share. Stored values
have their secrets in clear, so a result is shown only if its type is known.
"""
