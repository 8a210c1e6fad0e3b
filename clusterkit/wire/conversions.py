"""How instances of registered classes are taken apart, and built again.

A conversion has two functions. `take` returns what is sent for an instance. `build`
returns an instance for what has arrived, which may come from another version of the
class. `register` in `registration.py` gives a class its conversion.

An instance arrives with the values that its fields had. Its constructor runs all the
same: it may refuse values, and it sets what is not a field. Fields that it has changed
are set back afterwards.
"""

from __future__ import annotations

from dataclasses import fields, is_dataclass
from enum import Enum
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    Open = Callable[[bytes], Any]
    """Decodes the bytes that an `Aside` was sent as; `MISSING` if that fails."""

MISSING: Final = object()
"""Stands for a value that there is not."""

BESIDE: Final = "="
"""Begins the keys of values that are no arguments of the constructor. Such keys are no
names, so a release that does not know them ignores them."""

_NUMBERS: Final = frozenset({bool, int, float})


class Aside:
    """A value that its receiver can do without.

    It is sent as the bytes of its encoding, so a receiver that cannot decode it still
    reads what surrounds it. If it cannot be encoded, None is sent.
    """

    __slots__ = ("value",)

    def __init__(self, value: Any) -> None:
        self.value = value


class Conversion(NamedTuple):
    """How the instances of one class are sent."""

    take: Callable[[Any], Any]
    build: Callable[[Any, Open], Any]


def conversion_of(cls: type[Any]) -> Conversion | None:
    """Return the conversion for an enum, dataclass or pydantic model, else None."""
    if issubclass(cls, Enum):
        return _of_enum(cls)
    if is_dataclass(cls):
        return _of_dataclass(cls)
    # pydantic is not imported: only a program that uses it has it.
    validate = getattr(cls, "model_validate", None)
    if "by_name" in (getattr(validate, "__kwdefaults__", None) or ()):
        return _of_model(cls)
    return None


def _of_enum(cls: type[Enum]) -> Conversion:
    def take(member: Enum) -> Any:
        # A combination of flags has no name of its own.
        named = type(member).__members__.get(member.name) is member
        return member.name if named else [member.value]

    def build(content: Any, _: Open) -> Enum:
        if type(content) is str:
            return cls[content]
        (value,) = content
        return cls(value)

    return Conversion(take, build)


def _of_dataclass(cls: type[Any]) -> Conversion:
    arguments = [f.name for f in fields(cls) if f.init]
    others = [f.name for f in fields(cls) if not f.init]
    known = frozenset(arguments)
    # Only then does a constructor change lists and maps that it was given.
    mutates = hasattr(cls, "__post_init__")

    def take(instance: Any) -> dict[str, Any]:
        content = {name: getattr(instance, name) for name in arguments}
        for name in others:
            value = getattr(instance, name, MISSING)
            if value is not MISSING:
                content[BESIDE + name] = Aside(value)
        return content

    def build(content: Any, open_aside: Open) -> Any:
        sent = {name: value for name, value in content.items() if name in known}
        before = _copy(sent) if mutates else sent
        instance = cls(**sent)
        _restore(instance, sent, before)
        for name in others:
            value = _beside(content, name, open_aside)
            if value is not MISSING:
                object.__setattr__(instance, name, value)
        return instance

    return Conversion(take, build)


def _of_model(cls: Any) -> Conversion:
    """Return the conversion of a pydantic model.

    Validation is strict: what arrives has the types that the sender's instance had.
    """

    def take(model: Any) -> dict[str, Any]:
        names = type(model).model_fields
        content = {name: getattr(model, name) for name in names}
        content |= model.model_extra or {}
        unset = [name for name in names if name not in model.model_fields_set]
        if unset:
            content[BESIDE] = unset
        for name, value in (model.__pydantic_private__ or {}).items():
            content[BESIDE + name] = Aside(value)
        return content

    def build(content: Any, open_aside: Open) -> Any:
        sent = {k: v for k, v in content.items() if not k.startswith(BESIDE)}
        before = _copy(sent)
        data = sent["root"] if cls.__pydantic_root_model__ else sent
        model = cls.model_validate(data, strict=True, by_alias=False, by_name=True)
        _restore(model, sent, before)
        model.model_fields_set.difference_update(content.get(BESIDE, ()))
        for name in cls.__private_attributes__:
            value = _beside(content, name, open_aside)
            if value is not MISSING:
                setattr(model, name, value)
        return model

    return Conversion(take, build)


def _beside(content: Mapping[str, Any], name: str, open_aside: Open) -> Any:
    data = content.get(BESIDE + name)
    return open_aside(data) if type(data) is bytes else MISSING


def _restore(instance: Any, sent: Mapping[str, Any], before: Mapping[str, Any]) -> None:
    """Set the fields back that the constructor has changed.

    A field that it has converted to another type stays converted: so a later version
    of a class reads the form of an earlier one.

    Args:
        instance: The new instance.
        sent: The values that the constructor was given.
        before: Equal values that it could not change.
    """
    for name, value in sent.items():
        got = getattr(instance, name, MISSING)
        was = before[name]
        if got is value and (was is value or got == was):
            continue
        kinds = {type(got), type(was)}
        if got is MISSING or len(kinds) == 1 or kinds <= _NUMBERS:
            object.__setattr__(instance, name, was)


def _copy(value: Any) -> Any:
    """Copy lists, maps and sets, also inside each other; return all else as it is."""
    kind = type(value)
    if kind is list or kind is tuple:
        return kind(map(_copy, value))
    if kind is dict:
        return {key: _copy(item) for key, item in value.items()}
    return value.copy() if kind is set else value
