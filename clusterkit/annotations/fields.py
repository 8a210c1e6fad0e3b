"""Lists the fields that a class declares, whichever library has made it.

`fields_of` gives each annotation as it is declared, and `field_types` what it means.
Neither pydantic nor attrs is imported: only a program that uses them has them.
"""

from __future__ import annotations

import dataclasses
from copy import deepcopy
from functools import lru_cache
from typing import TYPE_CHECKING, Any, NamedTuple, get_origin

from clusterkit.annotations import MISSING
from clusterkit.annotations.evaluation import cached_by_owner, hints_of
from clusterkit.annotations.forms import (
    field_type,
    filled,
    is_typed_dict,
    qualifiers_of,
    with_defaults,
)

if TYPE_CHECKING:
    from collections.abc import Callable


class Field(NamedTuple):
    """What a class declares about one field.

    Attributes:
        annotation: Its type; text if that names something unknown.
        default: `MISSING` if there is none.
        factory: Makes the default.
        constraints: What pydantic checks in addition to the type.
        takes: What `factory` is given: nothing, `"values"` for the earlier fields by
            name, or `"instance"`.
    """

    annotation: Any
    default: Any = MISSING
    factory: Callable[..., Any] | None = None
    constraints: Any = ()
    takes: str = ""

    @property
    def is_required(self) -> bool:
        """Whether it has no default."""
        return self.default is MISSING and self.factory is None


def is_model(cls: type) -> bool:
    """Return whether a class is a model of pydantic 2."""
    return hasattr(cls, "__pydantic_root_model__")


def is_named_tuple(cls: type) -> bool:
    """Return whether a class is a named tuple, with types or without."""
    return issubclass(cls, tuple) and hasattr(cls, "_field_defaults")


def fields_of(cls: Any) -> dict[str, Field] | None:
    """Return the fields of a class in their order; None if it declares none.

    It knows dataclasses, pydantic models, attrs classes, `TypedDict` and named tuples.
    """
    if is_model(cls) and any(map(is_model, cls.__bases__)):  # not `BaseModel` itself
        cls.model_rebuild(raise_errors=False)  # as its first validation does
        return _of_pydantic(cls.model_fields)
    if dataclasses.is_dataclass(cls):
        return _of_dataclass(cls)
    if hasattr(cls, "__attrs_attrs__"):
        hints = hints_of(cls)
        return {a.name: _of_attribute(a, hints) for a in cls.__attrs_attrs__}
    if is_typed_dict(cls):
        return {name: Field(hint) for name, hint in hints_of(cls).items()}
    if is_named_tuple(cls):
        hints, defaults = hints_of(cls), cls._field_defaults
        return {
            n: Field(hints.get(n, Any), defaults.get(n, MISSING)) for n in cls._fields
        }
    return None


def config_of(cls: type) -> dict[str, Any]:
    """Return the options of a class of pydantic; none for any other."""
    return getattr(cls, "model_config" if is_model(cls) else "__pydantic_config__", {})


def extra_of(cls: type) -> str | None:
    """Return "allow" or "forbid" for a model that does not ignore unknown fields."""
    extra = config_of(cls).get("extra") if is_model(cls) else None
    return None if extra == "ignore" else extra


def is_secret_type(cls: type) -> bool:
    """Return whether a class is `SecretStr`, or like it."""
    return any("get_secret_value" in vars(base) for base in cls.__mro__)


def unshown_fields(cls: type) -> set[str]:
    """Return the fields with `repr=False`, or with pydantic's `exclude=True`."""
    fields: list[tuple[str, Any]] = []
    for names in map(vars, cls.__mro__):
        for table in ("__dataclass_fields__", "__pydantic_fields__", "model_fields"):
            if type(names.get(table)) is dict:
                fields += names[table].items()
        fields += [(each.name, each) for each in names.get("__attrs_attrs__", ())]
    return {n for n, f in fields if not f.repr or getattr(f, "exclude", None)}


def _of_dataclass(cls: Any) -> dict[str, Field]:
    if "__pydantic_validator__" in vars(cls):
        return _of_pydantic(cls.__pydantic_fields__)
    hints, none = hints_of(cls), dataclasses.MISSING
    return {
        f.name: Field(
            hints.get(f.name, f.type),
            MISSING if f.default is none else f.default,
            None if f.default_factory is none else f.default_factory,
        )
        for f in dataclasses.fields(cls)
    }


def _of_pydantic(infos: dict[str, Any]) -> dict[str, Field]:
    return {
        name: Field(
            info.annotation,
            MISSING if info.is_required() or info.default_factory else info.default,
            info.default_factory,
            info.metadata,
            "values"
            if getattr(info, "default_factory_takes_validated_data", 0)
            else "",
        )
        for name, info in infos.items()
    }


def _of_attribute(attribute: Any, hints: dict[str, Any]) -> Field:
    annotation = hints.get(attribute.name, attribute.type or Any)
    default, converter = attribute.default, attribute.converter
    if repr(default) == "NOTHING":
        return Field(annotation)

    def make(instance: Any) -> Any:
        if not hasattr(default, "takes_self"):  # as a `Factory` has
            value = deepcopy(default)
        else:
            value = default.factory(*[instance] * default.takes_self)
        if not hasattr(converter, "takes_field"):  # as a `Converter` has
            return value if converter is None else converter(value)
        more = [instance] * converter.takes_self + [attribute] * converter.takes_field
        return converter.converter(value, *more)

    return Field(annotation, factory=make, takes="instance")


@lru_cache(maxsize=1024)
def declared_fields(cls: type) -> dict[str, Field]:
    """Return the fields of a class; none if it is of another sort."""
    return fields_of(cls) or {}


def field_types(annotation: Any, *, runtime_only: bool = False) -> dict[str, Any]:
    """Return the types of the fields of a class, or of a generic one such as `Page[Item]`."""
    cls = get_origin(annotation) or annotation
    if is_model(cls):  # each `Page[Item]` is a class, so a bare `Page` has the defaults
        annotation = with_defaults(annotation)
    own = _own_types(cls, runtime_only)
    return {name: filled(hint, annotation) for name, hint in own.items()}


def keys_of(annotation: Any) -> dict[str, Any]:
    """Return the types of the keys of a `TypedDict`; none for any other annotation."""
    is_dict = is_typed_dict(get_origin(annotation) or annotation)
    return field_types(annotation) if is_dict else {}


@cached_by_owner
def _own_types(cls: type, runtime_only: bool = False) -> dict[str, Any]:  # noqa: FBT001, FBT002
    fields = fields_of(cls) or {}
    return {
        name: field_type(cls, name, f.annotation, runtime_only=runtime_only)
        for name, f in fields.items()
    }


def is_required_key(cls: Any, name: str, annotation: Any = None) -> bool:
    """Return whether each value of a `TypedDict` has a key, by its `annotation` if given."""
    # `__required_keys__` misses a qualifier in an annotation that was text.
    _, qualifiers = qualifiers_of(annotation or _own_types(cls)[name])
    is_listed = name in cls.__required_keys__
    return "Required" in qualifiers or (is_listed and "NotRequired" not in qualifiers)
