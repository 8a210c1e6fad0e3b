"""How `aio.run` finds the loop of a simulation, which lies in a layer above it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import trio

if TYPE_CHECKING:
    from collections.abc import Callable

simulated_loop: trio.lowlevel.RunVar[Callable[[], Any] | None] = trio.lowlevel.RunVar(
    "simulated loop", None
)
"""Returns the asyncio loop for the current task; None outside of a simulation."""
