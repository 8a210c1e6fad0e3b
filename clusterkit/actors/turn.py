"""The turn of a durable entity that the current task belongs to."""

from __future__ import annotations

from contextvars import ContextVar
from typing import Any, Final

current_turn: Final[ContextVar[Any]] = ContextVar("turn", default=None)
"""The `entities.durable.turn.Turn`, which may have ended; None outside of durable entities.
Tasks that a handler starts inherit it."""
