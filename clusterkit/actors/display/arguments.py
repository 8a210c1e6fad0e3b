"""Finds the arguments that are declared as secrets, but have arrived as plain data."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterkit.annotations.evaluation import annotations_in
from clusterkit.annotations.fields import (
    field_types,
    is_secret_type,
    unshown_fields,
)
from clusterkit.annotations.search import types_in
from clusterkit.introspection import signature_of

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence


def bare_secrets(
    function: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any]
) -> list[str]:
    """Return the parameters whose values would show a secret; `args` begins with `self`."""
    signature = signature_of(function)
    hints = dict(zip(signature.parameters, annotations_in(function), strict=False))
    try:
        given = signature.bind_partial(*args, **kwargs).arguments
    except TypeError:  # any value may be meant for any parameter
        given = dict.fromkeys(hints, "")
    return [name for name, value in given.items() if _is_bare([value], hints[name])]


def _is_bare(values: list[Any], hint: Any) -> bool:
    if not any(is_secret_type(c) or unshown_fields(c) for c in types_in([hint])):
        return False
    for value in values:  # the list grows meanwhile
        if type(value) in (list, tuple, dict):
            values += value.values() if type(value) is dict else value
        elif value is not None and not is_secret_type(type(value)):
            fields = field_types(type(value)).items()
            if not fields or any(
                _is_bare([getattr(value, n, None)], each) for n, each in fields
            ):
                return True
    return False
