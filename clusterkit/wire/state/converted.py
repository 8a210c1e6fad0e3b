"""The forms of classes that other code converts: pydantic, or `register` with `encode=`.

Nothing guarantees that such code loses nothing, so each value is read back when written.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from clusterkit.wire.class_codecs import MISSING, Reader
from clusterkit.wire.registration import (
    record_parts,
    record_whole,
    registered_class,
    registered_name,
)
from clusterkit.wire.state.containers import ANY, Items, Map
from clusterkit.wire.state.flags import flagged_plain_of
from clusterkit.wire.state.form import (
    ALL_KINDS,
    Form,
    Misfit,
    Reading,
    Unsupported,
    shown,
    stand_in,
    too_deep,
)
from clusterkit.wire.state.json_text import bytes_of
from clusterkit.wire.state.leaves import LEAVES, STR
from clusterkit.wire.subclasses import as_base

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.wire.state.form import Unknown

_MARK: Final = "$"
_NOT_NONE: Final = ALL_KINDS[1:]
_SCHEMA_KINDS: Final[dict[Any, tuple[type, ...]]] = {
    "string": (str,),
    "integer": (int,),
}


class Converted(Form):
    """A class whose instances are written as another value, their content.

    Args:
        cls: The class.
        content: The form of the content.
        take: Returns the content of an instance.
        build: Returns the instance for a content.
        kinds: The kinds of plain data, if they are fewer than those of `content`.
    """

    def __init__(
        self,
        cls: type,
        content: Form,
        take: Callable[[Any], Any],
        build: Callable[[Any], Any],
        kinds: tuple[type, ...] = (),
    ) -> None:
        self.name = cls.__name__
        self.types = (cls,)
        self.kinds = kinds
        self._content = content
        self._take = take
        self._build = build

    def finish(self) -> None:
        if not self.kinds:
            self._content.resolved().finish()
            self.kinds = self._content.resolved().kinds

    def write(self, value: Any, room: int, unknown: Unknown) -> str:
        try:
            text = self._content.write(self._take(value), room, unknown)
            back = self.read(flagged_plain_of(bytes_of(text)), Reading(has_flags=True))
            again = self._content.write(self._take(back), room, unknown)
        except Misfit:
            raise
        except Exception as error:  # noqa: BLE001 - the class may raise anything
            if type(value) not in self.types:
                raise self.misfit(value) from None
            cause = stand_in(error)
            raise Misfit(f"{self.name} cannot be converted: {cause}") from cause
        if type(back) is not type(value):
            raise self.misfit(value)
        if again != text or _differ(back, value):
            raise Misfit(f"this {self.name} would load as another value")
        return text

    def read(self, plain: Any, reading: Reading) -> Any:
        if type(plain) in self.types:
            return plain
        if plain is None and type(None) not in self.kinds:
            raise self.misfit(plain)
        content = self._content.read(plain, reading)
        try:
            return self._build(content)
        except Exception as error:  # noqa: BLE001 - the class may raise anything
            raise Misfit(
                f"{self.name} cannot be built: {type(error).__name__}"
            ) from stand_in(error)


def _differ(one: Any, other: Any) -> bool:
    """Return whether the class has an `==` of its own, and that says no."""
    cls: Any = type(one)
    with suppress(Exception):
        return cls.__eq__ is not object.__eq__ and (one == other) is False
    return False


class Content(Form):
    """What an `encode=` returns: any value that a message can have, without annotation.

    A value that JSON lacks is an object with one member, which names its type:
    `{"$tuple": [1, 2]}`.

    Args:
        form_of: Returns the form of a registered class.
    """

    def __init__(self, form_of: Callable[[type], Form]) -> None:
        self.name = "a type that can be sent"
        self.types = ()
        self.kinds = ALL_KINDS
        self._form_of = form_of
        self._list = Items(list, self)
        self._object = Map(dict, STR, self)
        pairs = Map(dict, self, self)
        pairs.finish()
        forms = [
            *LEAVES.values(),
            pairs,
            *(Items(c, self) for c in (tuple, set, frozenset)),
        ]
        self._marked = {form.name: form for form in forms}

    def write(self, value: Any, room: int, unknown: Unknown) -> str:
        if registered_name(type(value)) is None:
            value = as_base(value)
        cls = type(value)
        if cls is list:
            return self._list.write(value, room, unknown)
        if cls is dict:
            if all(type(key) is str and not key.startswith(_MARK) for key in value):
                return self._object.write(value, room, unknown)
        elif cls in ALL_KINDS and (cls is not float or value - value == 0):
            return ANY.write(value, room, unknown)
        if room < 1:
            raise too_deep()
        name, form = cls.__name__, self._marked.get(cls.__name__)
        if form is None or cls not in form.types:
            if (stored_name := registered_name(cls)) is None:
                raise self.misfit(value)
            name, form = _MARK + stored_name, self._form_of(cls)
        label = STR.write(_MARK + name, room, unknown)
        return f"{{{label}:{form.write(value, room - 1, unknown)}}}"

    def read(self, plain: Any, reading: Reading) -> Any:
        if type(plain) is list:
            return self._list.read(plain, reading)
        if type(plain) is not dict:
            return plain
        mark = next(iter(plain), "")
        if not (isinstance(mark, str) and mark.startswith(_MARK)):
            return self._object.read(plain, reading)
        cls = registered_class(mark[2:]) if mark.startswith(_MARK, 1) else None
        form = self._marked.get(mark[1:]) if cls is None else self._form_of(cls)
        if form is None:
            raise Misfit(f"no class is registered as {shown(mark.lstrip(_MARK))}")
        return form.read(plain[mark], reading)


def of_registered(cls: type, content: Content) -> Form | None:
    """Return the form of a class that `register` has got functions for, else None."""
    name = registered_name(cls)
    if name is None:
        return None
    reader = Reader(lambda _: MISSING)

    def take(value: Any) -> Any:
        parts = record_parts(value) if type(value) is cls else None
        if parts is None:
            raise TypeError(type(value))
        return parts[1]

    return Converted(
        cls, content, take, lambda data: record_whole(reader, [name, data]), _NOT_NONE
    )


def of_secret(cls: Any, content: Form) -> Form:
    """Return the form of a secret of pydantic, whose own JSON is a row of stars."""
    return Converted(cls, content, lambda secret: secret.get_secret_value(), cls)


def of_pydantic(cls: type, annotation: Any) -> Form | None:
    """Return the form of a class that pydantic can convert, such as `HttpUrl`, else None."""
    if (
        not hasattr(cls, "__get_pydantic_core_schema__")
        or "pydantic" not in sys.modules
    ):
        return None
    try:
        adapter = sys.modules["pydantic"].TypeAdapter(annotation)
    except Exception as error:  # the code of the class may raise anything
        raise Unsupported(f"pydantic cannot convert {cls.__name__}: {error}") from error
    kinds: tuple[type, ...] = _NOT_NONE
    with suppress(Exception):  # not every type has a schema
        kinds = _SCHEMA_KINDS[adapter.json_schema(mode="serialization")["type"]]

    def take(value: Any) -> Any:
        return adapter.dump_python(
            value, mode="json", round_trip=True, warnings="error"
        )

    return Converted(cls, ANY, take, adapter.validate_python, kinds)
