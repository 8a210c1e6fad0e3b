"""Reads a state that a release with another `version` has sent.

`migrate` takes a state as its row has it. So an older state is not built from the classes
of this release, which would drop a renamed field at any depth. Its encoding becomes the
plain data of a row, and that is loaded as a row is.
"""

from __future__ import annotations

from contextlib import nullcontext
from enum import Enum
from typing import TYPE_CHECKING, Any

import msgpack

from clusterkit.annotations import MISSING
from clusterkit.errors import DecodeError, NewerState
from clusterkit.values.classes.class_codecs import OPTIONAL, VERSION_TAG
from clusterkit.values.classes.registration import (
    current_registration,
    registered_class,
)
from clusterkit.values.packed import extensions as ext
from clusterkit.values.rows.builder import schema_of
from clusterkit.values.rows.flags import UNSET, flagged
from clusterkit.values.rows.json_text import bytes_of, plain_of
from clusterkit.values.rows.schema import errors_without_values
from clusterkit.values.rows.unions import CLASS
from clusterkit.values.validation import DEEPER, MAX_DEPTH

if TYPE_CHECKING:
    from clusterkit.values.changes.state_versions import Versioned
    from clusterkit.values.classes.class_codecs import Reader
    from clusterkit.values.rows.row import StateCodec


def read_other_version(data: bytes, ours: Versioned, reader: Reader) -> Any:
    """Return the state in the bytes of an instance; `MISSING` if it needs no migration.

    Raises:
        NewerState: It has a higher version than its class here.
        DecodeError: `migrate` has failed, or its result does not fit the class.
    """
    name, content = _unpacked(data)
    if VERSION_TAG not in content:  # it is that of an inner instance
        return MISSING
    *kinds, version = content[VERSION_TAG]
    if version == ours.entity.version or set(kinds).isdisjoint(ours.tag[:-1]):
        return MISSING
    codec = ours.entity.codec()
    try:
        if version > codec.version:
            raise NewerState(  # noqa: TRY301 - a stored message waits for either error
                f"{name} has version {version}, and the kind {ours.entity.kind} has version "
                f"{codec.version} here; deploy the newer release here"
            )
        with errors_without_values() if codec.has_secrets else nullcontext():
            plain = _RowData(codec, reader).of_instance(data, MAX_DEPTH)
            return codec.read_older(plain, version)
    except (NewerState, DecodeError) as error:
        if reader.stored is not None:
            reader.stored.other_version = str(error)
        raise


def _unpacked(data: bytes) -> Any:
    """Return the parts of an extension value; those that are such values stay encoded."""
    return msgpack.unpackb(data, strict_map_key=False)


class _RowData:
    """Converts the parts of a message to what a row has for them."""

    def __init__(self, codec: StateCodec, reader: Reader) -> None:
        self._codec = codec
        self._reader = reader

    def of_instance(self, data: bytes, levels: int) -> Any:
        name, content = _unpacked(data)
        if name == "collections deque":
            items, limit = self._of(content, levels + 1)
            return items if limit is None else {"maxlen": limit, "items": items}
        if name.startswith("collections "):
            return self._of(content, levels)
        cls = registered_class(name)
        if cls is not None and not _is_sent_by_fields(cls):
            return self._of_built(msgpack.ExtType(ext.INSTANCE, data), name)
        if type(content) is not dict:
            if " " not in name:  # an enum is sent by name, and stored by value
                raise DecodeError(f"the older state has a {name}, a class that is gone")
            return self._of(content, levels)
        members = self._of_fields(content, levels - 1)
        if getattr(cls, "__pydantic_root_model__", False):
            return members["root"]
        is_named = cls is not None and self._codec.names_class(cls)
        return {CLASS: name, **members} if is_named else members

    def _of_fields(self, content: dict[str, Any], levels: int) -> dict[str, Any]:
        members, unset = {}, content.get(OPTIONAL, ())
        for key, item in content.items():
            name = key.removeprefix(OPTIONAL)
            if name == key:
                members[flagged(name, UNSET * (name in unset))] = self._of(item, levels)
            elif name.isidentifier() and item is not None:  # a field with `init=False`
                members[name] = self._of(_unpacked(item), levels)
        return members

    def _of(self, value: Any, levels: int) -> Any:  # noqa: PLR0911 - one for each kind
        if levels < 0:
            raise DecodeError(f"the older state is {DEEPER}")
        if type(value) is list:
            return [self._of(item, levels - 1) for item in value]
        if type(value) is dict:
            pairs = self._of([[*pair] for pair in value.items()], levels + 1)
            if all(type(key) in (str, int) for key, _ in pairs):
                return {str(key): item for key, item in pairs}
            return pairs
        if type(value) is not msgpack.ExtType:
            return _written(value) if type(value) in (bytes, float) else value
        if value.code == ext.INSTANCE:
            return self.of_instance(value.data, levels)
        if value.code in (ext.TUPLE, ext.SET, ext.FROZENSET):
            return self._of(_unpacked(value.data), levels)
        return self._of_built(value, "value")

    def _of_built(self, value: msgpack.ExtType, name: str) -> Any:
        built = self._reader.decode_optional(msgpack.packb(value))
        if built is MISSING:
            raise DecodeError(f"the older state has a {name} that this release lacks")
        return _written(built)


def _is_sent_by_fields(cls: type) -> bool:
    """Return whether a class is no enum, and was not registered with `encode=`."""
    registration = current_registration(cls)
    has_encode = registration is not None and registration[1].plain_fields is None
    return not (has_encode or issubclass(cls, Enum))


def _written(value: Any) -> Any:
    text = schema_of(type(value), type(value)).write(value, MAX_DEPTH, {})
    return plain_of(bytes_of(text))
