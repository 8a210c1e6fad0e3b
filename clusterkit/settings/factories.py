"""Functions that the settings `actors` and `entities` name in place of a class.

A function's return annotation names its classes. So the kinds, their indexes and their
event loop are known before it runs, and a check of the settings need not run it.
"""

from __future__ import annotations

import inspect
import re
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Self

from clusterkit.actors.runner import class_of
from clusterkit.actors.server import GenServer
from clusterkit.errors import ConfigError
from clusterkit.introspection import returned_classes, signature_of

if TYPE_CHECKING:
    from collections.abc import Callable

_NO_INSTANCE: Final = re.compile(
    r"[\w.]*\b(partial|Callable|[tT]ype|[tT]uple|[lL]ist|Awaitable|Coroutine"
    r"|\w*(ContextManager|Iterator|Generator))\["
)
"""Begins the annotation of a plain function whose result is not the actor itself."""


class Factory(partial[Any]):
    """A function in place of a class. As a `partial` of that, it is accepted wherever one is.

    Calling it calls the function, which has to return an instance.

    Attributes:
        function: The function.
        place: The `module:name` under which the settings name it.
    """

    __signature__ = inspect.Signature()
    function: Callable[[], Any]
    place: str

    def __new__(
        cls, made: type[GenServer], function: Callable[[], Any], place: str
    ) -> Self:
        """Return the factory of the class `made`."""
        self = super().__new__(cls, made)
        self.function, self.place = function, place
        return self

    def __call__(self) -> Any:
        """Return a new instance."""
        made = self.function()
        if type(made) is not self.func:
            raise ConfigError(
                f"the factory must return a new {self.func.__name__}, as its annotation "
                f"says, not an object of type {type(made).__name__}"
            )
        return made


def is_function(found: object) -> bool:
    """Return whether something is a function or method, or a `partial` of one."""
    return inspect.isroutine(class_of(found))


def needs_opening(found: Any) -> bool:
    """Return whether a function runs once for a node, and not once for each instance."""
    if isinstance(found, Factory):
        found = found.function
    if not is_function(found):
        return False
    function = class_of(found)
    if inspect.iscoroutinefunction(function) or _yields(function):
        return True
    # The factory of an actor needs no annotation.
    if not returned_classes(function, GenServer):
        return False
    written = inspect.unwrap(function)
    text = str(signature_of(function).return_annotation).strip("'")
    text = str(getattr(written, "__globals__", {}).get(text, text))  # an alias
    return _yields(written) or bool(_NO_INSTANCE.match(text))


def _yields(function: object) -> bool:
    return inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)


def classes_of(function: Callable[[], Any]) -> list[type[GenServer]]:
    """Return the classes that a function gives.

    Raises:
        ConfigError: It needs arguments, or its annotation names no class.
    """
    try:
        signature_of(function).bind()
    except (TypeError, ValueError) as error:
        raise ConfigError(
            f"a factory gets no arguments ({error}); let it read what it needs, for "
            "example from the environment"
        ) from None
    classes = returned_classes(class_of(function), GenServer)
    if not classes:
        raise ConfigError(
            "a factory needs a return annotation that names its class, as in `-> Cart` or "
            "`-> AsyncIterator[partial[Cart]]`; its module must define or import that "
            "class, and not only under TYPE_CHECKING"
        )
    return classes
