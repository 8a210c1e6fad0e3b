"""Checks that the class of a kind can load a row that an operator gives."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, cast as typed

from clusterkit.actors.durable import state_codec
from clusterkit.errors import ConfigError, DecodeError, NewerState
from clusterkit.wire.state.form import Misfit
from clusterkit.wire.state.json_text import plain_of
from clusterkit.wire.state.row import MAX_ROW

if TYPE_CHECKING:
    from clusterkit.inspection.request import Request
    from clusterkit.wire.state.row import StateCodec


def checked_row(request: Request, data: bytes) -> bytes:
    """Return a row as the entity's class writes it.

    Raises:
        DecodeError, NewerState: The class cannot load it.
        ConfigError: The class has no rows, or this one is too large.
    """
    kind = request.hosted_kind()
    name = kind.cls.__name__
    if not kind.is_durable:
        if not kind.has_value:
            raise ConfigError(f"{name} has no dump and load, so it stores nothing")
        request.store.decode(kind.name, request.key, data)
        return data
    try:
        row = (
            _codec(request)
            .load(data, request.runtime.kernel.codec, retired=kind.retired)
            .row
        )
    except DecodeError as error:
        if isinstance(error.__cause__, Misfit):  # without the advice for a deploy
            text = f"the state does not fit {name}: {error.__cause__}"
            raise DecodeError(text) from None
        raise
    if len(row) > MAX_ROW:
        raise ConfigError(f"the state has {len(row):,} bytes; the limit is {MAX_ROW:,}")
    return row


def loaded_row(request: Request, data: bytes | None) -> bytes | None:
    """Return what `checked_row` does; None without a row that can be loaded."""
    try:
        return None if data is None else checked_row(request, data)
    except (DecodeError, NewerState):
        return None


def refuse_new_fields(request: Request, row: bytes, old: bytes | None) -> None:
    """Raise a `DecodeError` for a field that neither the class nor the old row has.

    A load would keep it for a newer release, but in an edit it is a typing mistake.
    """
    new = _unknown_fields(request, row)
    if new and (old := loaded_row(request, old)) is not None:
        new -= _unknown_fields(request, old)
    if new:
        cls, field = min(new)
        raise DecodeError(f"{cls} has no field {field!r:.100}; remove or correct it")


def _unknown_fields(request: Request, row: bytes) -> set[tuple[str, str]]:
    _, reading = _codec(request).read(plain_of(row)["state"])
    name_in = json.JSONDecoder().raw_decode
    return {
        (fields.cls.__name__, name_in(member)[0])
        for fields in reading.unknown.values()
        for member in fields.members
    }


def _codec(request: Request) -> StateCodec:
    return state_codec(typed("Any", request.hosted_kind().cls))
