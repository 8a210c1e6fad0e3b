"""The settings that a project keeps in context variables.

A value counts as a setting if tasks cannot affect each other through it: the decimal settings,
numpy's handling of errors, and plain values. Any other object, such as Sentry's scope, may
collect what a task does, or close a connection when a copy of it is deleted.
"""

from __future__ import annotations

import decimal
import sys
from contextvars import Context, ContextVar, copy_context
from copy import copy
from enum import Enum
from typing import Any, Final, NamedTuple
from uuid import UUID

_PYTHONS_DECIMALS: Final = repr(decimal.Context())
"""The decimal settings before the project's code has run."""

_SCALARS: Final = (type(None), bool, int, float, str, bytes, decimal.Decimal, UUID)
_OF_REQUESTS: Final = "asgiref.local"
"""The name of the variables with Django's language, time zone and the like."""


class ContextSettings(NamedTuple):
    """The settings of a context, as far as they differ from those of a new one.

    Attributes:
        decimals: With None, they come from `decimal.DefaultContext`. That matters because a
            project may change `DefaultContext` instead of the current settings.
        numpy: What `numpy.geterr` and `numpy.geterrcall` return.
        values: The variables that have plain values.
    """

    decimals: decimal.Context | None
    numpy: tuple[Any, Any] | None
    values: dict[ContextVar[Any], Any]

    def apply(self) -> None:
        """Make these settings in the current context."""
        if self.decimals:
            decimal.setcontext(self.decimals.copy())
        if self.numpy:
            sys.modules["numpy"].seterr(**self.numpy[0])
            sys.modules["numpy"].seterrcall(self.numpy[1])
        for variable, value in self.values.items():
            variable.set(copy(value))

    def changes_since(self, earlier: ContextSettings) -> dict[ContextVar[Any], Any]:
        """Return the plain values that `earlier` lacks, or that have changed."""
        return dict(
            item for item in self.values.items() if item not in earlier.values.items()
        )


def current_settings(earlier: ContextSettings | None = None) -> ContextSettings:
    """Return the settings of the current context, in which `earlier` may have been applied."""
    decimals, numpy = decimal.getcontext().copy(), _numpys()
    decimals.clear_flags()
    has_decimals = (earlier and earlier.decimals) or repr(decimals) != _PYTHONS_DECIMALS
    return ContextSettings(
        decimals if has_decimals else None,
        None if numpy == Context().run(_numpys) else numpy,
        {
            variable: value
            for variable, value in copy_context().items()
            if _is_plain(value) and variable.name != _OF_REQUESTS
        },
    )


def _numpys() -> tuple[Any, Any] | None:
    numpy = sys.modules.get("numpy")
    return (numpy.geterr(), numpy.geterrcall()) if numpy else None


def _is_plain(value: Any) -> bool:
    """Return whether a value is a scalar, or a tuple or a dict of scalars."""
    items = value if type(value) is tuple else [value]
    if type(value) is dict:
        items = [*value, *value.values()]
    return all(type(item) in _SCALARS or isinstance(item, Enum) for item in items)
