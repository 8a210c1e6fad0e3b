"""Reads the class statement of an actor: its keywords, and the type of its state."""

from __future__ import annotations

import sys
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NoReturn, TypeVar, get_args, get_origin

from clusterkit.actors.handlers import is_durable_class
from clusterkit.errors import ConfigError
from clusterkit.names import check_name

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

_KIND: Final = "_clusterkit_kind"

_OF_DURABLE: Final = ("index", "must_exist", "set_aside")

_OF_ENTITIES: Final = {"always": "an Entity", "per_host": "a Worker"}
"""The base class that takes each keyword. It has the default as `_clusterkit_<keyword>`."""

_UNKNOWN_KEYWORD: Final = (
    "__init_subclass__() takes no keyword arguments",
    "__init_subclass__() got an unexpected keyword argument '{}'",
)
"""The texts of Python's `TypeError` when no base class takes a keyword."""


def take_kind(
    cls: type, kind: object, next_hook: Callable[..., None], others: Mapping[str, Any]
) -> None:
    """Store the kind of a class, and pass it on to the mixins that follow `Entity`.

    `next_hook` is the next `__init_subclass__`; `others` are the remaining keywords.

    Raises:
        ConfigError: The kind is not a valid name, and no mixin has taken it.
    """
    is_taken = offer("kind", kind, next_hook, others)
    setattr(cls, _KIND, kind)
    if not is_taken:  # a mixin may accept any value; then `kind_of` checks it later
        kind_of(cls)


def take_keyword(
    cls: type,
    name: str,
    value: object,
    check: Callable[[object, str], object],
    next_hook: Callable[..., None],
    /,
    **others: Any,
) -> None:
    """Check a keyword and store it as `_clusterkit_<name>`, unless a mixin takes it."""
    if not offer(name, value, next_hook, others):
        checked = check(value, f"{name} of {cls.__qualname__}")
        setattr(cls, f"_clusterkit_{name}", checked)


def refuse_foreign_keywords(
    cls: type, next_hook: Callable[..., None], /, **keywords: Any
) -> None:
    """Call the next `__init_subclass__` of a class.

    Raises:
        ConfigError: It has the keyword of a base class that it lacks, and no mixin takes it.
    """
    for name in list(keywords):
        if base := _missing_base(cls, name):
            value, refuse = keywords.pop(name), partial(_refuse, base)
            next_hook = partial(take_keyword, cls, name, value, refuse, next_hook)
    next_hook(**keywords)


def _missing_base(cls: type, keyword: str) -> str | None:
    """Return the base class that a keyword needs, unless the class inherits from it."""
    if keyword in _OF_DURABLE:
        return None if is_durable_class(cls) else "a DurableEntity"
    return None if hasattr(cls, f"_clusterkit_{keyword}") else _OF_ENTITIES.get(keyword)


def _refuse(base: str, _value: object, what: str) -> NoReturn:
    raise ConfigError(
        f"the keyword {what} needs {base}; let the class inherit from that"
    )


def check_bool(value: object, what: str) -> bool:
    """Return the value of a keyword; raise a `ConfigError` unless it is a `bool`."""
    if not isinstance(value, bool):
        raise ConfigError(f"{what} must be True or False, not {value!r:.100}")
    return value


def offer(
    name: str, value: object, next_hook: Callable[..., None], others: Mapping[str, Any]
) -> bool:
    """Call the next `__init_subclass__`; return whether a mixin has taken a keyword."""
    try:
        next_hook(**{name: value}, **others)
    except TypeError as error:
        if not any(text.format(name) in str(error) for text in _UNKNOWN_KEYWORD):
            raise
    else:
        return True
    next_hook(**others)
    return False


def kind_of(cls: type) -> str:
    """Return the kind that a class of entities or one of its bases names.

    Raises:
        ConfigError: It names none, or one that is not valid.
    """
    kind: Any = getattr(cls, _KIND, None)
    if kind is None:
        bases = ", ".join(base.__name__ for base in cls.__bases__)
        raise ConfigError(
            f"{cls.__name__} has no kind; name one in its class statement: "
            f'class {cls.__name__}({bases}, kind="{cls.__name__.lower()}")'
        )
    return check_name(kind, "kind")


def type_argument(cls: type, generic: type) -> Any:
    """Return the type argument that a class gives to a base class with one parameter.

    It follows generic classes in between. Names in quotes are looked up in the module of
    the class that gives them. A parameter that nobody has filled in stays a `TypeVar`.

    Raises:
        NameError: A name in quotes is not defined, or not yet.
    """
    if cls is generic:
        return _parameters(generic)[0]
    found = [
        _argument_via(base, cls, generic)
        for base in vars(cls).get("__orig_bases__", cls.__bases__)
        if isinstance(origin := get_origin(base) or base, type)
        and issubclass(origin, generic)
    ]
    return next((one for one in found if not has_type_variable(one)), found[0])


def has_type_variable(annotation: Any) -> bool:
    """Return whether an annotation has a type parameter that is not filled in."""
    return isinstance(annotation, TypeVar) or any(
        map(has_type_variable, _parameters_in(annotation))
    )


def _argument_via(base: Any, cls: type, generic: type) -> Any:
    from clusterkit.annotations.evaluation import evaluated  # noqa: PLC0415 - slow to import

    origin = get_origin(base) or base
    inner = type_argument(origin, generic)
    if origin is base or not has_type_variable(inner):
        return inner
    names = getattr(sys.modules.get(cls.__module__), "__dict__", {})
    arguments = (evaluated(argument, names) for argument in get_args(base))
    given = dict(zip(_parameters(origin), arguments, strict=False))
    if isinstance(inner, TypeVar):
        return given.get(inner, inner)
    return inner[tuple(given.get(one, one) for one in _parameters_in(inner))]


def _parameters(generic: Any) -> tuple[Any, ...]:
    return tuple(getattr(generic, "__parameters__", ()))


def _parameters_in(annotation: Any) -> tuple[Any, ...]:
    """Return the type parameters in `list[T]` or `Model[T]`, but none for a bare `Box`."""
    if get_origin(annotation) is not None:
        return _parameters(annotation)
    model = getattr(annotation, "__pydantic_generic_metadata__", None)  # a real class
    return tuple(model["parameters"]) if model else ()
