"""Turns an annotation, as clusterkit has read it, into the type that pydantic gets."""

from __future__ import annotations

import typing
from collections.abc import Iterable, Mapping
from functools import partial
from types import GenericAlias, NoneType
from typing import (
    TYPE_CHECKING,
    Annotated,
    Any,
    Final,
    Literal,
    Self,
    TypeVar,
    get_args,
)

from pydantic import PlainSerializer

from clusterkit.aio.web.shown import gates
from clusterkit.aio.web.shown.kinds import (
    COLLECTIONS,
    UNIONS,
    class_of,
    has_fields,
    identity_of,
    is_container,
    is_map,
    is_of_pydantic,
    is_open,
    is_plain,
    is_standard,
)
from clusterkit.aio.web.shown.masks import is_excluded, loose_fields
from clusterkit.aio.web.shown.stand_ins import annotate, stand_in_for
from clusterkit.annotations.evaluation import Unknown, imported, is_alias
from clusterkit.annotations.fields import (
    field_types,
    fields_of,
    is_model,
    is_named_tuple,
)
from clusterkit.annotations.forms import (
    filled,
    is_typed_dict,
    meaning_of,
    meant_type,
    members_of,
    with_defaults,
)
from clusterkit.values.mutable import LEAVES

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.aio.web.shown.guards import Guards

_REPLACED_MARKS: Final = ("SerializeAsAny", "InstanceOf")
"""With the first, pydantic would show any misfit. The second would ask for a stand-in."""


class Preparation:
    """Prepares one annotation.

    In its methods, `owner` is the class that `Self` stands for, and `rivals` are the other
    members of the union around a type.

    Args:
        shown: Writes a part of a value by an annotation.
        write_own: Writes a part of a value by its own class.
        guards: They get each instance before pydantic does.
    """

    def __init__(
        self,
        shown: Callable[[Any, Any], Any],
        write_own: Callable[[Any], Any],
        guards: Guards,
    ) -> None:
        self._shown, self._write_own, self._guards = shown, write_own, guards
        self._stand_ins: dict[tuple[int, str], Any] = {}
        self._open_aliases: set[tuple[int, str]] = set()

    def type_for(self, hint: Any, owner: Any, rivals: list[Any]) -> Any:
        """Return the type for an annotation, or for a part of it."""
        hint = owner if hint is Self else imported(hint)
        if not is_model(hint):
            hint = with_defaults(hint)
        cls, arguments = class_of(hint), get_args(hint)
        if cls is Literal or (not arguments and is_plain(hint)):
            return hint
        if cls is Annotated:
            return self._for_annotated(arguments[0], arguments[1:], owner, rivals)
        if cls in UNIONS:
            return self._for_union(arguments, owner, rivals)
        if isinstance(cls, TypeVar) or is_alias(cls):
            return self._for_alias(hint, rivals)
        if isinstance(cls, type | Unknown):
            return self._for_class(hint, owner, rivals)
        # `Final`, `NotRequired` and the like
        return self.type_for(arguments[0] if arguments else Any, owner, rivals)

    def _for_annotated(
        self, hint: Any, marks: tuple[Any, ...], owner: Any, rivals: list[Any]
    ) -> Any:
        if any(type(mark).__name__ == "SerializeAsAny" for mark in marks):
            prepared = self._as_any(hint, rivals)
        else:
            prepared = self.type_for(hint, owner, rivals)
        kept = [mark for mark in marks if type(mark).__name__ not in _REPLACED_MARKS]
        return Annotated[prepared, *kept] if kept else prepared

    def _as_any(self, hint: Any, rivals: list[Any]) -> Any:
        """Return a type that writes each instance of the declared classes by its own class."""
        classes = [
            cls if isinstance(cls, type) and not is_open(cls) else object
            for cls in map(class_of, members_of(hint))
        ]
        types = []
        for cls in classes:
            others = [each for each in classes if each is not cls]
            types.append(self._by_own_class(cls, rivals + others))
        return _union_of(types)

    def _for_union(
        self, members: tuple[Any, ...], owner: Any, rivals: list[Any]
    ) -> Any:
        types = []
        for member in members:
            others = _types_in(each for each in members if each is not member)
            types.append(self.type_for(member, owner, rivals + others))
        return _union_of(types)

    def _for_alias(self, hint: Any, rivals: list[Any]) -> Any:
        if (key := identity_of(hint)) in self._open_aliases:
            # The alias is inside of itself, so this part gets a call of its own.
            members = _types_in([hint])
            others = [each for each in rivals if each not in members]
            return gates.instances_of(object, others, lambda v: self._shown(v, hint))
        self._open_aliases.add(key)
        prepared = self.type_for(filled(meaning_of(class_of(hint)), hint), None, rivals)
        self._open_aliases.remove(key)
        return prepared

    def _for_class(self, hint: Any, owner: Any, rivals: list[Any]) -> Any:
        cls = class_of(hint)
        if isinstance(cls, Unknown):
            return gates.instances_of(cls, rivals, partial(self._write_unknown, hint))
        if is_open(cls):
            return self._by_own_class(object, rivals)
        if is_typed_dict(cls) or fields_of(cls) or _writes_without_fields(cls):
            return gates.beside_rivals(self._for_instance(hint, rivals), hint, rivals)
        if hasattr(cls, "__get_pydantic_core_schema__") and not is_model(cls):
            return hint
        if issubclass(cls, (Mapping, *COLLECTIONS)) or (
            is_standard(cls) and is_container(cls)
        ):
            return self._for_container(hint, owner, rivals)
        return self._by_own_class(cls, rivals)

    def _by_own_class(self, cls: type, rivals: list[Any]) -> Any:
        write = self._write_own
        if cls is object and not rivals:  # the same, but faster
            return Annotated[Any, PlainSerializer(write, return_type=Any)]
        field_classes = [each for rival in rivals for each in _field_classes_of(rival)]
        if cls is object and field_classes:
            item = _union_of([*field_classes, Any])
            return gates.instances_of(cls, rivals, partial(self._write_items, item))
        return gates.instances_of(cls, rivals, write)

    def _for_container(self, hint: Any, owner: Any, rivals: list[Any]) -> Any:
        cls, arguments = class_of(hint), get_args(hint)
        rivals = _rivals_of_items(cls, rivals)
        if issubclass(cls, Mapping):
            key, item, *_ = *arguments, Any, Any
            key = key if key is Any else self.type_for(key, owner, [])
            return GenericAlias(dict, (key, self._for_item(item, owner, rivals)))
        items = [
            self._for_item(each, owner, rivals) for each in arguments or (Any, ...)
        ]
        if cls is tuple:
            return gates.collection(GenericAlias(tuple, (*items,)), cls)
        # Pydantic may ignore the arguments of another class, such as `Collection`.
        known = cls if cls in COLLECTIONS else list
        return gates.collection(GenericAlias(known, items[0]), cls)

    def _for_item(self, hint: Any, owner: Any, rivals: list[Any]) -> Any:
        if not is_open(hint):
            return self.type_for(hint, owner, rivals)
        field_classes = [each for each in rivals if has_fields(class_of(each))]
        return self._for_union((*field_classes, hint), owner, [])

    def _for_instance(self, hint: Any, rivals: list[Any]) -> Any:
        cls, check = class_of(hint), None
        if is_typed_dict(cls):
            return self._stand_in(hint)
        # Older releases of pydantic write a named tuple without its annotations.
        if hasattr(cls, "__attrs_attrs__") or is_named_tuple(cls):
            return gates.instances_of(cls, rivals, partial(self._write_fields, hint))
        if not is_of_pydantic(cls):
            prepared = self._stand_in(hint)
        else:
            prepared = hint
            if loose := loose_fields(hint):
                check = partial(self._guards.check_loose_fields, hint, loose)
        restrict = partial(self._guards.restricted, hint)
        return gates.with_fields(prepared, cls, restrict, check)

    def _stand_in(self, hint: Any) -> Any:
        if (key := identity_of(hint)) not in self._stand_ins:
            stand_in = self._stand_ins[key] = stand_in_for(class_of(hint))
            types = field_types(hint).items()
            annotate(stand_in, {n: self._for_field(each, hint) for n, each in types})
        return self._stand_ins[key]

    def _for_field(self, hint: Any, owner: Any) -> Any:
        prepared = self.type_for(hint, owner, [])
        if is_typed_dict(class_of(owner)) or not is_plain(hint):
            return prepared

        # Nothing has validated a dataclass, so a field of `str` may well hold None.
        def write(value: Any) -> Any:
            return value if type(value) in LEAVES else self._shown(value, hint)

        return Annotated[prepared, PlainSerializer(write, return_type=Any)]

    def _write_items(self, item: Any, value: Any) -> Any:
        """Write a value for the `Any` of `Profile | Any`; each `Profile` in it is still one."""
        if isinstance(value, dict):
            return {key: self._shown(each, item) for key, each in value.items()}
        if isinstance(value, COLLECTIONS) and not has_fields(type(value)):
            return [self._shown(each, item) for each in value]
        return self._write_own(value)

    def _write_fields(self, hint: Any, value: Any) -> Any:
        shown, types = self._shown, field_types(hint)
        if isinstance(value, tuple):
            return [shown(*pair) for pair in zip(value, types.values(), strict=True)]
        return {
            name: shown(getattr(value, name), each)
            for name, each in types.items()
            if not is_excluded(class_of(hint), name)
        }

    def _write_unknown(self, hint: Any, value: Any) -> Any:
        """Write a value as its base that has the name of an unknown type."""
        base = gates.nearest_base(value, {class_of(hint).__name__})
        base = getattr(base, "__pydantic_generic_metadata__", {}).get("origin") or base
        arguments = get_args(hint)
        return self._shown(value, base[arguments] if arguments else base)


def _union_of(members: list[Any]) -> Any:
    union: Any = typing.Union
    return union[*members]


def _types_in(hints: Iterable[Any]) -> list[Any]:
    """Return the members of some unions, apart from None."""
    members = (member for hint in hints for member in members_of(hint, meant_type))
    return [member for member in members if member not in (NoneType, ...)]


def _field_classes_of(hint: Any) -> list[Any]:
    """Return a type if it has fields, or else those of its arguments that have."""
    if has_fields(class_of(hint)):
        return [hint]
    arguments = get_args(hint) if isinstance(class_of(hint), type) else ()
    return [each for each in _types_in(arguments) if has_fields(class_of(each))]


def _rivals_of_items(cls: type, rivals: list[Any]) -> list[Any]:
    """Return the classes with fields of rival containers, as in `list[Profile] | list[Any]`."""
    items = [
        item
        for rival in rivals
        if is_container(other := class_of(rival)) and is_map(other) == is_map(cls)
        for item in _types_in(get_args(rival))
    ]
    return [item for item in items if not (is_plain(item) or is_open(item))]


def _writes_without_fields(cls: type) -> bool:
    """Return whether a class of pydantic has computed fields, or a serializer for all of it."""
    known = getattr(cls, "__pydantic_decorators__", None)
    return bool(known and (known.computed_fields or known.model_serializers))
