"""How instances of registered classes are taken apart, and built again.

A conversion has two functions. `take` returns what is sent for an instance. `build`
returns an instance for what has arrived, which may come from another version of the
class. `register` gives a class its conversion. Those of dataclasses and models are in
`dataclass_codec.py` and `model_codec.py`.
"""

from __future__ import annotations

from dataclasses import is_dataclass
from enum import Enum
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias

from clusterkit.shortcuts import is_on

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.annotations.fields import Field
    from clusterkit.values.changes.fingerprint import Fingerprint

OPTIONAL: Final = "="
"""Begins the key of each value that is not an argument of the constructor. No field can have
such a name, so a release that does not know the key ignores it."""

FINGERPRINT: Final = OPTIONAL + "#"
"""The key of the `Fingerprint` of the class."""

VERSION_TAG: Final = OPTIONAL + "@"
"""The key of the version of a state (`state_versions.py`). It comes first in its map."""

Declared: TypeAlias = dict[str, list[list[str]]]
"""By the name of a class, each set of fields that a node has declared for it."""


class Originals(dict[int, tuple[object, bytes]]):
    """The instances that have arrived with unknown fields, by `id`, each with its bytes."""


class OptionalValue:
    """Wraps a value that the receiver can do without, such as a private attribute.

    It is sent as the bytes of its encoding, so a receiver that cannot decode it still
    reads what surrounds it. If it cannot be encoded, None is sent.

    Args:
        value: The wrapped value.
        label: `Class.field` for a warning, if leaving the value out makes instances unequal.
        owner: The class of the instance that has the value.
    """

    __slots__ = ("label", "owner", "value")

    def __init__(self, value: Any, label: str | None, owner: type) -> None:
        self.owner = owner
        self.value = value
        self.label = label


class StoredContext:
    """Tells a codec that a value is stored, and collects the warnings about that value.

    Args:
        takes_subclasses: Whether a subclass of a container, such as `defaultdict`, may be
            stored as the plain container.
        is_message: Whether it is a stored message, in which a state carries its version.

    Attributes:
        keeps_plain: Whether fields get no members of enums; see `members.py`.
        runtime_only: Whether they get only the members that release 0.12.0 made; see the
            package `annotations`.
        made_plain: The values that were stored in that way, by `id`, as packing may repeat.
        left_out: The labels of the optional values that could not be encoded.
        unchecked: The classes that refused values of another version, each with the
            class of its error. The instances were built all the same.
        other_version: Why a state of another version in the value cannot be read, or "".
        originals: Unless it is None, decoding adds the instances that have unknown fields,
            and encoding writes those fields back; see `unknown_fields.py`.
    """

    __slots__ = (
        "is_message",
        "keeps_plain",
        "left_out",
        "made_plain",
        "originals",
        "other_version",
        "runtime_only",
        "takes_subclasses",
        "unchecked",
    )

    def __init__(
        self,
        *,
        takes_subclasses: bool = False,
        is_message: bool = False,
        originals: Originals | None = None,
    ) -> None:
        self.is_message = is_message
        self.takes_subclasses = takes_subclasses
        self.keeps_plain = self.runtime_only = False
        self.made_plain: dict[int, object] = {}
        self.left_out: set[str] = set()
        self.unchecked: dict[str, str] = {}
        self.other_version = ""
        self.originals = originals

    def build(self, cls: type, how: Conversion, content: Any, reader: Reader) -> Any:
        """Return an instance of a registered class in the value."""
        return how.build(content, reader)

    def refuse(self, what: str = "") -> None:
        """Raise `DecodeError` if the value must not be used; the error may call it `what`."""


class Reader:
    """The context that a codec passes to `Conversion.build`.

    Attributes:
        declared: This node's copy of the store's history of classes.
        decode_optional: Decodes an `OptionalValue`; returns `MISSING` if that fails.
        retired: The fields that a host knows to be removed, and so not renamed.
        stored: The context of a stored value; None for a message.
        takes_shortcut: Whether plain models are built by the shortcut `model`.
    """

    __slots__ = ("declared", "decode_optional", "retired", "stored", "takes_shortcut")

    def __init__(self, decode_optional: Callable[[bytes], Any]) -> None:
        self.declared: Declared = {}
        self.decode_optional = decode_optional
        self.stored: StoredContext | None = None
        self.retired: dict[type, set[str]] = {}
        self.takes_shortcut = is_on("model")


class Conversion(NamedTuple):
    """How the instances of one class are sent.

    Attributes:
        take: Returns the content for an instance.
        build: Returns an instance for a content.
        fingerprint: Returns the class's fingerprint, if its instances carry one.
        plain_fields: Returns the fields, if `build` runs no code of the application and
            sets nothing else. An enum has none.
        decode: The application's own function, which `build` calls.
    """

    take: Callable[[Any], Any]
    build: Callable[[Any, Reader], Any]
    fingerprint: Callable[[], Fingerprint] | None = None
    plain_fields: Callable[[], dict[str, Field] | None] | None = None
    decode: Callable[[Any], Any] | None = None


def conversion_of(cls: type[Any]) -> Conversion | None:
    """Return the conversion for an enum, dataclass or pydantic model, else None."""
    if issubclass(cls, Enum):
        return _of_enum(cls)
    # Imported late: it would slow down `import clusterkit`.
    from clusterkit.values.classes import dataclass_codec, model_codec  # noqa: PLC0415

    if is_dataclass(cls):
        return dataclass_codec.DataclassFields(cls).conversion()
    # pydantic is not imported: only a program that uses it has it.
    validate = getattr(cls, "model_validate", None)
    if "by_name" in (getattr(validate, "__kwdefaults__", None) or ()):
        return model_codec.ModelFields(cls).conversion()
    return None


def _of_enum(cls: type[Enum]) -> Conversion:
    def take(member: Enum) -> Any:
        # A combination of flags has no name of its own.
        named = type(member).__members__.get(member.name) is member
        return member.name if named else [member.value]

    def build(content: Any, _: Reader) -> Enum:
        if type(content) is str:
            if content not in cls.__members__:
                raise ValueError(
                    f"{cls.__name__} has no member {content!r} on this node"
                )
            return cls[content]
        (value,) = content
        return cls(value)

    return Conversion(take, build, plain_fields=dict)
