"""`StartErrors`: remembers why entities have failed to start, for the command `tasks`.

A failed start commits nothing, so the store alone would show the entity's tasks as merely
waiting.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from clusterkit.actors.secrecy import is_secret
from clusterkit.errors import StoreDown
from clusterkit.runtime.faults import describe

if TYPE_CHECKING:
    from clusterkit.actors.entity import Entity
    from clusterkit.runtime.runtime import Runtime

MAX_ENTITIES: Final = 1000
"""The most entities whose error a host remembers. The oldest error is dropped first."""


class StartErrors:
    """The errors of the entities whose last start on this host has failed, by `kind/key`."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._errors: dict[str, str] = {}

    def __repr__(self) -> str:
        return f"<StartErrors entities={len(self._errors)}>"

    def note(self, name: str, cls: type[Entity], error: BaseException) -> None:
        """Remember an error. If the class has secrets, keep only the error's type name."""
        if isinstance(error, StoreDown):  # an outage says nothing about the entity
            return
        self.forget(name)
        hides = is_secret(cls, None)
        self._errors[name] = type(error).__name__ if hides else describe(error)
        if len(self._errors) > MAX_ENTITIES:
            self.forget(next(iter(self._errors)))

    def forget(self, name: str) -> None:
        """Drop the error of an entity, if it has one."""
        self._errors.pop(name, None)

    def get(self, name: str) -> str | None:
        """Return an entity's start error, unless the entity now belongs to another host."""
        error, runtime = self._errors.get(name), self._runtime
        return error if error and runtime.router.owner(name) == runtime.name else None
