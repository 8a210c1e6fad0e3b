"""Saves the value that the `dump` of an `Entity` returns.

`autosave.py` saves while the entity runs, and `last_save.py` when it stops. A
`DurableEntity` needs neither, because it commits each turn; see `entities/durable`.

`dumper.py` encodes the value, and logs `dump_failed` and `load_changes_type`.
`stored_value.py` writes it with its version. `revalidation.py` says how often a host
looks for rows that another node has saved, also for durable entities and feeds, and ends
the stale entities.

`self.save()` is in `entities/entity_process.py`. Saves that are postponed or lost are
logged in `entities/host.py`.
"""
