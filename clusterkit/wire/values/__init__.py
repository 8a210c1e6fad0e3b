"""Encodes the values that messages carry and that the store keeps.

Begin with `extensions`, which lists the types beyond msgpack's own, and `registration`,
which adds the classes of an application. `wire/codec.py` uses both to encode a record.
"""
