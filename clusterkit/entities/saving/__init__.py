"""Saves the value that the `dump` of an `Entity` returns.

A host saves it in the background while the entity runs, and again when it stops. It keeps
the key until that last save succeeds, or the value moves with the key. Each save expects
the row's version, so a stale entity overwrites nothing.

A `DurableEntity` needs none of these saves, because it commits each turn.
"""
