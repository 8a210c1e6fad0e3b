"""Saves the value that the `dump` of an `Entity` returns.

`autosave.py` saves while the entity runs, and `last_save.py` when it stops. A
`DurableEntity` needs neither, because it commits each turn; see `entities/durable`.

`dumper.py` encodes the value, and `stored_value.py` writes it with its version.
`revalidation.py` ends an entity whose row another node has saved.
"""
