"""The tasks of durable entities: they follow the turns, and may have marks in the store.

A turn changes only the `marks` of tasks, and `keeper` begins and ends the tasks after
the commit. A load resumes the marks with the turn of `init`. `finder` starts the
entities that have marks. An attempt may wait in `pauses`, or for another host in `takeover`.
"""
