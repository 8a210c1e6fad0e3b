"""Carries values through the codec, as between two nodes."""

from __future__ import annotations

from clusterkit.values.classes.class_codecs import StoredContext
from clusterkit.values.packed.headers import array_header
from clusterkit.wire import messages as m
from clusterkit.wire.codec import Codec
from clusterkit.wire.stored_values import decode_stored, encode_stored


def encode(value):
    return Codec(2**20).encode([m.REPLY, 1, value])


def decode(data):
    return Codec(2**20).decode(array_header(1) + data)[0][m.VALUE]


def carry(value):
    return decode(encode(value))


def stored(value):
    return encode_stored(Codec(2**20), value, StoredContext())


def loaded(data):
    return decode_stored(Codec(2**20), data, StoredContext())
