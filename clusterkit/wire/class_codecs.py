"""How instances of registered classes are taken apart, and built again.

A conversion has two functions. `take` returns what is sent for an instance. `build`
returns an instance for what has arrived, which may come from another version of the
class. `register` in `registration.py` gives a class its conversion. Those of
dataclasses and models are in `dataclass_and_model_codecs.py`.
"""

from __future__ import annotations

from dataclasses import is_dataclass
from enum import Enum
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from clusterkit.shortcuts import is_on

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.wire.class_fields import Field
    from clusterkit.wire.fingerprint import Fingerprint

MISSING: Final = object()
"""Stands for a value that there is not."""

BESIDE: Final = "="
"""Begins the keys of values that are no arguments of the constructor. Such keys are no
names, so a release that does not know them ignores them."""

FINGERPRINT: Final = BESIDE + "#"
"""The key of the `Fingerprint` of the class."""


class Aside:
    """A value that its receiver can do without.

    It is sent as the bytes of its encoding, so a receiver that cannot decode it still
    reads what surrounds it. If it cannot be encoded, None is sent.

    Args:
        value: The value.
        label: `Class.field`, if instances without the value are not equal.
    """

    __slots__ = ("label", "value")

    def __init__(self, value: Any, label: str | None) -> None:
        self.value = value
        self.label = label


class Findings:
    """What was noticed while one stored value was encoded or decoded.

    Args:
        takes_subclasses: Whether subclasses of containers go as their plain values.

    Attributes:
        made_plain: The names of the subclasses that did.
        left_out: The labels of the `Aside`s that could not be encoded.
        unchecked: The classes that refused values of another version, each with the
            class of its error. The instances were built all the same.
    """

    __slots__ = ("left_out", "made_plain", "takes_subclasses", "unchecked")

    def __init__(self, *, takes_subclasses: bool = False) -> None:
        self.takes_subclasses = takes_subclasses
        self.made_plain: set[str] = set()
        self.left_out: set[str] = set()
        self.unchecked: dict[str, str] = {}

    def build(self, cls: type, how: Conversion, content: Any, reader: Reader) -> Any:
        """Return an instance of a registered class in the value."""
        return how.build(content, reader)

    def refuse(self) -> None:
        """Raise a `DecodeError` if what was noticed forbids the use of the value."""


class Reader:
    """What a conversion gets from its codec.

    Attributes:
        open_aside: Decodes the bytes that an `Aside` was sent as; `MISSING` if that fails.
        findings: Those of the stored value at hand; None for a message.
        takes_shortcut: Whether plain models are built by the shortcut `model`.
    """

    __slots__ = ("findings", "open_aside", "takes_shortcut")

    def __init__(self, open_aside: Callable[[bytes], Any]) -> None:
        self.open_aside = open_aside
        self.findings: Findings | None = None
        self.takes_shortcut = is_on("model")


class Conversion(NamedTuple):
    """How the instances of one class are sent.

    Attributes:
        take: Returns the content for an instance.
        build: Returns an instance for a content.
        fingerprint: Returns that of the class, if its instances carry one.
        plain_fields: Returns the fields, if `build` runs no code of the application and
            sets nothing else. An enum has none.
    """

    take: Callable[[Any], Any]
    build: Callable[[Any, Reader], Any]
    fingerprint: Callable[[], Fingerprint] | None = None
    plain_fields: Callable[[], dict[str, Field] | None] | None = None


def conversion_of(cls: type[Any]) -> Conversion | None:
    """Return the conversion for an enum, dataclass or pydantic model, else None."""
    if issubclass(cls, Enum):
        return _of_enum(cls)
    # Imported late: it would slow down `import clusterkit`.
    from clusterkit.wire import dataclass_and_model_codecs  # noqa: PLC0415

    if is_dataclass(cls):
        return dataclass_and_model_codecs.DataclassFields(cls).conversion()
    # pydantic is not imported: only a program that uses it has it.
    validate = getattr(cls, "model_validate", None)
    if "by_name" in (getattr(validate, "__kwdefaults__", None) or ()):
        return dataclass_and_model_codecs.ModelFields(cls).conversion()
    return None


def _of_enum(cls: type[Enum]) -> Conversion:
    def take(member: Enum) -> Any:
        # A combination of flags has no name of its own.
        named = type(member).__members__.get(member.name) is member
        return member.name if named else [member.value]

    def build(content: Any, _: Reader) -> Enum:
        if type(content) is str:
            return cls[content]
        (value,) = content
        return cls(value)

    return Conversion(take, build, plain_fields=dict)
