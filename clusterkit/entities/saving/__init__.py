"""Saves the value that the `dump` of an `Entity` returns.

A host saves the value in the background while the entity runs, and again when the entity
stops. The host keeps the key until that last save succeeds, or the value moves with the key.
Each save expects the row's version, so a stale entity overwrites nothing.

`PlainActivation` loads the value, and makes the saves that a handler asks for.

A `DurableEntity` needs none of these saves, because it commits each turn.
"""
