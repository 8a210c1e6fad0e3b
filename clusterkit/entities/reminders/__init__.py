"""Reminders of entities: kept in the store, claimed by any host, and run at the owner.

`reminders` serves the methods of an entity. `scheduler` claims the due reminders and
calls their entities, where `delivery` runs the hook. `schedule` is the state of one
reminder, and `table`, `sql` and `rows` store it.
"""
