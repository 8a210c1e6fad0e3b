"""The schemas of classes with fields. Each is a JSON object, by the names of the fields.

An instance is read without its constructor and its validators: they have run when it was
made, and may refuse today what they accepted then.
"""

from __future__ import annotations

from abc import abstractmethod
from contextlib import suppress
from copy import deepcopy
from dataclasses import is_dataclass
from functools import cached_property, partial
from inspect import CO_VARKEYWORDS
from json.encoder import encode_basestring as quoted
from types import MemberDescriptorType
from typing import TYPE_CHECKING, Any, Final, get_origin

from clusterkit.annotations import MISSING
from clusterkit.annotations.fields import is_model, is_named_tuple
from clusterkit.annotations.forms import is_typed_dict
from clusterkit.values.mutable import is_mutable
from clusterkit.values.rows.containers import ANY, AS_STORED, FLAGGED_NAME
from clusterkit.values.rows.flags import UNSET, flagged, flags_of
from clusterkit.values.rows.schema import (
    Mismatch,
    Schema,
    UnknownFields,
    Unsupported,
    WithParts,
    list_holder,
    too_deep,
)
from clusterkit.values.rows.unrolled import unrolled
from clusterkit.values.validation import MAX_DEPTH

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.annotations.fields import Field
    from clusterkit.values.rows.schema import ReadContext, Retired, Unknown

_CACHED_HASH: Final = "_attrs_cached_hash"

_set: Final = object.__setattr__

_CONSTANT_FACTORIES: Final = (None, list, dict, set, frozenset, tuple)


class Object(Schema):
    """What the schemas of all classes with fields share.

    Attributes:
        schemas: The schema of each field. They are added later, as a class may contain itself.
        optional: The fields that an instance may lack.
        extra: The schema of fields that an instance may have without declaring them.
    """

    _is_all_in_dict = False

    def __init__(self, cls: Any, fields: dict[str, Field]) -> None:
        self.name = cls.__name__
        self.types = (cls,)
        self.json_types = (dict,)
        self.schemas: dict[str, Schema] = {}
        self.optional: set[str] = set()
        self.extra: Schema | None = None
        self._cls = cls
        self._fields = fields

    @property
    def required(self) -> list[str]:
        """The fields without a default."""
        fields = self._fields.items()
        return [n for n, f in fields if f.is_required and n not in self.optional]

    def defaults(self) -> dict[str, str]:
        """Return the JSON of each field's default; "" if a load may give it another value."""
        texts = dict.fromkeys(self.schemas, "")
        for name, field in self._fields.items():
            if (get_origin(field.factory) or field.factory) in _CONSTANT_FACTORIES:
                with suppress(
                    Exception
                ):  # it has no default, or one that cannot be stored
                    default = self._default(name, {})
                    texts[name] = self.schemas[name].write(default, MAX_DEPTH, {})
        return texts

    def finish(self) -> None:
        self.write, self.read = unrolled(  # type: ignore[method-assign]
            self._cls,
            self.schemas,
            is_in_dict=self._is_all_in_dict,
            write_any=partial(Object.write, self),
            read_any=partial(type(self).read, self),
            values_of=self._values,
            instance_of=self._instance,
            mark_unset=_mark_unset,
        )

    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        values = self._values(value)
        if levels < 1:
            raise too_deep()
        levels -= 1
        texts = []
        for name, schema in self.schemas.items():
            try:
                item = values[name]
            except KeyError:
                if name in self.optional:
                    continue
                raise Mismatch("the field has no value").inside(f".{name}") from None
            try:
                label = quoted(name) + self._flags(value, name)
                texts.append(f"{label}:{schema.write(item, levels, unknown)}")
            except Mismatch as mismatch:
                mismatch.inside(f".{name}")
                raise
        if len(values) > len(texts):
            texts += self._undeclared(value, values, levels, unknown)
        if unknown and (found := unknown.get(id(value))) and found.cls is self._cls:
            texts += found.members
        return f"{{{','.join(texts)}}}"

    def read(self, plain: Any, context: ReadContext) -> Any:
        if not isinstance(plain, dict):
            if type(plain) in self.types:
                return plain
            raise self.mismatch(plain)
        values = {}
        for name, schema in self.schemas.items():
            if name in plain:
                try:
                    values[name] = schema.read(plain[name], context)
                except Mismatch as mismatch:
                    mismatch.inside(f".{name}")
                    raise
        if len(values) == len(plain) == len(self.schemas):
            return self._instance(values)
        return self._read_other_fields(plain, values, context)

    @abstractmethod
    def _values(self, value: Any) -> dict[str, Any]:
        """Return the attributes of an instance, or raise `Mismatch` for another value."""

    @abstractmethod
    def _instance(self, values: dict[str, Any]) -> Any:
        """Return an instance with these attributes."""

    def _flags(self, value: Any, name: str) -> str:
        """Return the flags of an attribute of an instance."""
        return ""

    def _undeclared(
        self, value: Any, values: dict[str, Any], levels: int, unknown: Unknown
    ) -> list[str]:
        """Return the members for attributes that are not fields, or raise for them."""
        names = [n for n in values if n not in self.schemas and not self._is_cache(n)]
        if names and self.extra is None:
            problem = f"{self.name} has no such field, so it would be lost; declare it"
            raise Mismatch(problem).inside(f".{names[0]}")
        names = [
            flagged(n, self._flags(value, n)) if type(n) is str else n for n in names
        ]
        return _members(values, names, self.extra or ANY, levels, unknown)

    def _is_cache(self, name: Any) -> bool:
        """Return whether an attribute is one that need not be stored."""
        if name in (_CACHED_HASH, "__orig_class__"):
            return True
        return isinstance(getattr(self._cls, str(name), None), cached_property)

    def _read_other_fields(
        self, plain: dict[str, Any], values: dict[str, Any], context: ReadContext
    ) -> Any:
        """Return the instance for data that another version of the class has written."""
        others = [name for name in plain if name not in self.schemas]
        lacking = [n for n in self.schemas if n not in plain and n not in self.optional]
        if self.extra is None and (
            rename := describe_rename(self._cls, others, lacking, context.retired)
        ):
            raise Mismatch(rename)
        for name in lacking:
            values[name] = self._default(name, values)
            context.has_defaults = True
        if self.extra is not None:
            values |= {str(n): self.extra.read(plain[n], context) for n in others}
            return self._instance(values)
        instance = self._instance(values)
        if others:
            members = _members(plain, others, AS_STORED, MAX_DEPTH, {})
            context.unknown[id(instance)] = UnknownFields(instance, self._cls, members)
        return instance

    def _default(self, name: str, values: dict[str, Any]) -> Any:
        field = self._fields[name]
        if field.is_required:
            raise Mismatch("the row lacks this field, which has no default").inside(
                f".{name}"
            )
        if field.factory is None:
            return deepcopy(field.default)
        if field.takes == "instance":
            return field.factory(self._instance(values))
        return field.factory(dict(values)) if field.takes else field.factory()


def describe_rename(
    cls: type, unknown: list[str], lacking: list[str], retired: Retired
) -> str:
    """Describe a field that a class has lost and one that it has gained, or return "".

    Args:
        cls: The class.
        unknown: The stored fields that it does not declare.
        lacking: The fields of this class that are not stored.
        retired: The fields that are known to be removed; they are ignored.
    """
    dropped = [name for name in unknown if name not in retired.get(cls, ())]
    if not (dropped and lacking):
        return ""
    return (
        f"the row lacks {lacking[0]!r}, and has {dropped[0]!r:.60}, which "
        f"{cls.__name__} does not declare, as after a rename"
    )


def _members(
    values: dict[str, Any],
    names: Iterable[str],
    schema: Schema,
    levels: int,
    unknown: Unknown,
) -> list[str]:
    texts = []
    for name in names:
        try:
            label = FLAGGED_NAME.write(name, levels, unknown)
            texts.append(f"{label}:{schema.write(values[name], levels, unknown)}")
        except Mismatch as mismatch:
            mismatch.inside(f".{name}")
            raise
    return texts


class _Attributes(Object):
    """A dataclass or an attrs class, with slots or without."""

    def __init__(self, cls: Any, fields: dict[str, Field]) -> None:
        super().__init__(cls, fields)
        try:
            object.__new__(cls)
        except TypeError:
            raise Unsupported(
                f"{self.name} is abstract, or has a built-in class as a base"
            ) from None
        slots = {
            name
            for base in cls.__mro__
            for name, member in vars(base).items()
            if type(member) is MemberDescriptorType
        }
        # attrs keeps the results of cached properties in further slots.
        self._names = {*fields, *(slots if is_dataclass(cls) else ())}
        self._has_dict = bool(cls.__dictoffset__)
        code = getattr(cls.__hash__, "__code__", None)
        self._caches_hash = _CACHED_HASH in getattr(code, "co_names", ())
        self._is_all_in_dict = (
            self._has_dict
            and not (slots or self._caches_hash)
            and getattr(getattr(cls, "__dataclass_params__", None), "init", True)
            and all(
                field.init
                for field in getattr(cls, "__dataclass_fields__", {}).values()
            )
            and not any(hasattr(getattr(cls, name, None), "__set__") for name in fields)
        )
        # Such a class, as the usage of Pydantic AI, keeps any keyword as an attribute.
        flags = getattr(getattr(cls.__init__, "__code__", None), "co_flags", 0)
        if hasattr(cls, "__get_pydantic_core_schema__") and flags & CO_VARKEYWORDS:
            self.extra = ANY

    def _values(self, value: Any) -> dict[str, Any]:
        if type(value) is not self._cls:
            raise self.mismatch(value)
        values: dict[str, Any] = value.__dict__ if self._has_dict else {}
        if self._is_all_in_dict:
            return values
        values = values.copy()
        for name in self._names:  # in a slot, or a default that only the class has
            if (item := getattr(value, name, MISSING)) is not MISSING:
                values[name] = item
        return values

    def _instance(self, values: dict[str, Any]) -> Any:
        instance = object.__new__(self._cls)
        if self._is_all_in_dict:
            instance.__dict__.update(values.items())  # a dict would bring its own keys
        else:
            for name, item in values.items():
                _set(instance, name, item)
        if self._caches_hash:
            _set(instance, _CACHED_HASH, None)
        return instance


class _Model(Object):
    """A pydantic model. Its aliases, serializers and `exclude` options are ignored."""

    def __init__(self, cls: Any, fields: dict[str, Field]) -> None:
        super().__init__(cls, fields)
        if cls.__private_attributes__:
            raise Unsupported(
                f"{self.name} has the private attribute {next(iter(cls.__private_attributes__))}"
                ", which would be lost; make it a field or a cached property"
            )
        self.types = (cls, _generic_origin(cls))
        self._is_root = cls.__pydantic_root_model__
        if cls.model_config.get("extra") == "allow":
            self.extra = ANY
        self._is_all_in_dict = self.extra is None

    def read(self, plain: Any, context: ReadContext) -> Any:
        model = super().read(plain, context)
        if model is not plain and (context.has_flags or context.has_defaults):
            _mark_unset(model, plain)
        return model

    def _flags(self, value: Any, name: str) -> str:
        return "" if name in value.__pydantic_fields_set__ else UNSET

    def _values(self, value: Any) -> dict[str, Any]:
        cls = type(value)
        # To pydantic, a `Page[int]` is equal to a `Page` with the same fields.
        if cls is not self._cls and _generic_origin(cls) is not self.types[1]:
            raise self.mismatch(value)
        values: dict[str, Any] = value.__dict__
        if self.extra is None or not (extra := value.__pydantic_extra__):
            return values
        if both := values.keys() & extra.keys():
            raise Mismatch("an extra value has the name of a field").inside(
                f".{min(both)}"
            )
        return values | dict(extra)

    def _instance(self, values: dict[str, Any]) -> Any:
        # Not `model_construct`, which reads aliases and runs `model_post_init`.
        model = object.__new__(self._cls)
        own = values
        extra: Any = self.extra and {}
        if [*values] != [*self.schemas]:
            own = {name: values[name] for name in self.schemas}
            extra = self.extra and {n: values[n] for n in values if n not in own}
        _set(model, "__dict__", own)
        _set(model, "__pydantic_fields_set__", set(values))
        if not self._is_root:
            _set(model, "__pydantic_extra__", extra)
            _set(model, "__pydantic_private__", None)
        return model


def _mark_unset(model: Any, plain: dict[str, Any]) -> None:
    """Leave only the fields that a row has without the flag `UNSET` in `model_fields_set`."""
    given = {name for name in plain if type(name) is str or not flags_of(name)}
    model.__pydantic_fields_set__.difference_update(
        model.__pydantic_fields_set__ - given
    )


def _generic_origin(cls: type) -> type:
    return getattr(cls, "__pydantic_generic_metadata__", {}).get("origin") or cls


class RootModel(_Model):
    """A `RootModel` of pydantic, which is written as its `root`.

    The root has no name that could carry a flag. So it loads as unset if it equals its default.
    """

    def finish(self) -> None:
        root = self.schemas["root"].resolved()
        root.finish()
        self.json_types = root.json_types

    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        root = self._values(value)["root"]
        listed = len(unknown.parts) if type(unknown) is WithParts else None
        text = self.schemas["root"].write(root, levels, unknown)
        if listed is not None:
            list_holder(value, unknown, -1 if is_mutable(self._cls) else listed)
        return text

    def read(self, plain: Any, context: ReadContext) -> Any:
        if type(plain) in self.types:
            return plain
        model = self._instance({"root": self.schemas["root"].read(plain, context)})
        if not self.required and model.root == self._default("root", {}):
            model.__pydantic_fields_set__.clear()
        return model


class _TypedDict(Object):
    def __init__(self, cls: Any, fields: dict[str, Field]) -> None:
        super().__init__(cls, fields)
        self.types = (dict,)

    def _values(self, value: Any) -> dict[str, Any]:
        if type(value) is not dict:
            raise self.mismatch(value)
        return value

    def _instance(self, values: dict[str, Any]) -> Any:
        return values

    def _is_cache(self, name: Any) -> bool:
        return False


class _NamedTuple(Object):
    def read(self, plain: Any, context: ReadContext) -> Any:
        if type(plain) in (list, tuple) and len(plain) <= len(self.schemas):
            # `dump` has stored it as a sequence.
            plain = dict(zip(self.schemas, plain, strict=False))
        return super().read(plain, context)

    def _values(self, value: Any) -> dict[str, Any]:
        if type(value) is not self._cls:
            raise self.mismatch(value)
        return dict(
            zip(self.schemas, value, strict=True), **getattr(value, "__dict__", {})
        )

    def _instance(self, values: dict[str, Any]) -> Any:
        return tuple.__new__(self._cls, [values[name] for name in self.schemas])


def object_of(cls: Any, fields: dict[str, Field]) -> Object:
    """Return the schema of a class, still without the schemas of its fields."""
    if is_model(cls):
        return (RootModel if cls.__pydantic_root_model__ else _Model)(cls, fields)
    if is_typed_dict(cls):
        return _TypedDict(cls, fields)
    return (_NamedTuple if is_named_tuple(cls) else _Attributes)(cls, fields)
