"""`NoProcess`: explains why an actor that does not run has no node, name or caller."""

from __future__ import annotations

from inspect import currentframe
from traceback import walk_stack
from typing import Any


class NoProcess:
    """Replaces the process of an actor that does not run; each use raises an error."""

    _cls: type = object  # `copy` reads attributes of an object before it sets them
    _is_entity = False

    def __init__(self, cls: type, *, is_entity: bool = False) -> None:
        self._cls = cls
        self._is_entity = is_entity

    def __getattr__(self, _: str) -> Any:
        raise self.error()

    def error(self, in_constructor: str = "") -> AttributeError:
        """Return the error that says why the actor has no node yet.

        Args:
            in_constructor: The text for a use in `__init__`, in place of the usual one.
        """
        name = self._cls.__name__
        if _is_constructing(self._cls):
            return AttributeError(
                in_constructor
                or f"{name} has a node, a name and a caller when it runs, not in "
                "__init__ yet; use it in init() or later"
            )
        if self._is_entity:
            return AttributeError(
                f"this {name} is a plain object, and what it uses here needs a node; in a "
                f"@simulated test, get one that runs with `await sim.entity({name})`. "
                "There clusterkit.now() tells the time, and sim.skip moves it"
            )
        return AttributeError(
            f"this {name} is a plain object, and what it uses here needs a node; run it "
            f'with `await node.start("name", {name})`. In a @simulated test, '
            '`await sim.start("a")` returns a node'
        )


def _is_constructing(cls: type) -> bool:
    """Return whether the caller runs in the constructor of the class."""
    found = (vars(base).get("__init__") for base in cls.__mro__)
    codes = [getattr(function, "__code__", None) for function in found]
    frames = walk_stack(currentframe())
    return any(frame.f_code is code for frame, _ in frames for code in codes)
