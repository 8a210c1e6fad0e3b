"""Saves the value that the `dump` of an `Entity` returns.

`autosave` saves while the entity runs, and `last_save` when it stops. A `DurableEntity`
needs neither, because it commits each turn; see `entities/durable`.
"""
