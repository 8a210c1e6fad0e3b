"""Saves and loads values as a host does, without a node."""

import json

from clusterkit.values.rows.row import StateCodec
from clusterkit.wire.codec import Codec

WIRE = Codec(2**24)


class Shop:
    """Stands for the class of an entity."""


def codec_of(annotation, version=1, migrate=None):
    codec = StateCodec(annotation, Shop, version, migrate)
    codec.check()
    return codec


def saved(annotation, value):
    return codec_of(annotation).write(value, {})


def loaded(annotation, row, **options):
    if not isinstance(row, bytes):
        row = json.dumps({"version": 1, "state": row}).encode()
    return codec_of(annotation, **options).load(row, WIRE)


def plain(row):
    return json.loads(row)["state"]


def assert_comes_back(annotation, value):
    """Return what loads. It is equal, and saving it is no change."""
    row = saved(annotation, value)
    state = loaded(annotation, row)
    assert state.value == value
    assert state.row == row
    assert not state.is_change(state.encode())
    return state.value
