"""How `aio.run` finds the loop of a simulation, which lies in a layer above it."""

from __future__ import annotations

from typing import TYPE_CHECKING

import trio

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop  # noqa: TID251 - only its type
    from collections.abc import Callable

simulated_loop: trio.lowlevel.RunVar[Callable[[], AbstractEventLoop] | None] = (
    trio.lowlevel.RunVar("simulated loop", None)
)
"""Returns the asyncio loop for the current task; None outside of a simulation."""
