"""Types for pydantic that leave the check or the writing of a value to a function."""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Literal

from pydantic import GetPydanticSchema
from pydantic_core import (
    PydanticSerializationUnexpectedValue,
    core_schema,
)

from clusterkit.aio.web.shown.kinds import COLLECTIONS, class_of, has_fields, is_map
from clusterkit.aio.web.shown.refusals import Unshowable
from clusterkit.annotations.evaluation import Unknown
from clusterkit.annotations.fields import (
    config_of,
    declared_fields,
    field_types,
    is_required_key,
)
from clusterkit.annotations.forms import fits, is_typed_dict, plain_type

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from pydantic import GetCoreSchemaHandler


def instances_of(cls: Any, rivals: list[Any], write: Callable[[Any], Any]) -> Any:
    """Return a type for the instances of a class that pydantic is not to write.

    Args:
        cls: The class. An `Unknown` stands for the class of that name.
        rivals: The other members of the union. One that is a nearer base of a value takes it.
        write: Writes an instance.
    """
    name = _name_of(cls)
    names = {name, *(_name_of(class_of(each)) for each in rivals)}

    def takes(value: Any) -> bool:
        if (nearest := nearest_base(value, names)) is not None:
            return _name_of(nearest) == name
        return isinstance(cls, type) and not rivals and fits(value, cls)

    def validate(value: Any) -> Any:
        if not takes(value):
            raise _misfit(value, cls)
        return value

    def serialize(value: Any) -> Any:
        if not takes(value):
            raise PydanticSerializationUnexpectedValue(name)
        return write(value)

    def schema(*_: Any) -> Any:
        serializer = core_schema.plain_serializer_function_ser_schema(serialize)
        return core_schema.no_info_plain_validator_function(
            validate, serialization=serializer
        )

    return Annotated[Any, GetPydanticSchema(schema)]


def nearest_base(value: Any, names: Collection[str]) -> Any:
    """Return the first class of a value that has one of the names, or None."""
    return next((base for base in type(value).__mro__ if _name_of(base) in names), None)


def beside_rivals(prepared: Any, hint: Any, rivals: list[Any]) -> Any:
    """Return a type with fields that leaves a dict to a rival which has its keys and tags.

    Pydantic would go through all of the dict for each `TypedDict` of a union, at each level.
    And under `State | dict[str, Any]`, it would send the defaults of `State` for any dict.
    """
    cls = class_of(hint)
    maps = [each for each in rivals if is_map(class_of(each))]
    dicts = [each for each in rivals if is_typed_dict(class_of(each))]
    is_among_dicts = dicts and is_typed_dict(cls)
    tests = [_test_of_keys(each) for each in (hint, *dicts)] if is_among_dicts else []
    if not (maps or tests):
        return prepared
    infos = getattr(cls, "__pydantic_fields__", {}).values()
    names = {*declared_fields(cls), *(str(info.validation_alias) for info in infos)}

    def check(misfit: Callable[[str], Exception], value: Any) -> Any:
        if not isinstance(value, dict):
            return value
        passed = [test(value) for test in tests]
        is_map_there = names.isdisjoint(value) and any(fits(value, m) for m in maps)
        if is_map_there or (any(passed) and not passed[0]):
            raise misfit(cls.__name__)
        return value

    return _filtered(
        prepared,
        partial(check, ValueError),
        partial(check, PydanticSerializationUnexpectedValue),
    )


def _test_of_keys(hint: Any) -> Callable[[dict[Any, Any]], bool]:
    """Return a test of whether a dict has the required keys and the tags of a `TypedDict`."""
    types = field_types(hint)
    required = {key for key in types if is_required_key(class_of(hint), key)}
    tags = [key for key in types if class_of(plain_type(types[key])) is Literal]
    return lambda value: (
        value.keys() >= required
        and all(fits(value[key], types[key]) for key in tags if key in value)
    )


def collection(prepared: Any, cls: type) -> Any:
    """Return a type for a collection of the class `cls`, which pydantic knows as `prepared`."""

    def validate(value: Any) -> Any:
        if _is_misplaced(value, cls):
            raise _misfit(value, cls)
        return value

    def as_list(value: Any) -> Any:
        is_collection = isinstance(value, COLLECTIONS) and not _is_misplaced(value, cls)
        return [*value] if is_collection else value

    def as_deque(value: Any) -> Any:
        # Older releases of pydantic would write any other value, without a warning.
        if not isinstance(value, deque):
            raise PydanticSerializationUnexpectedValue("deque")
        return value

    if cls is deque:
        return _filtered(prepared, validate, as_deque)
    return _filtered(prepared, validate, None if cls in COLLECTIONS else as_list)


def _is_misplaced(value: Any, cls: type) -> bool:
    """Return whether a value has fields, and is no `cls`. Pydantic would iterate over its fields."""
    is_named_tuple_there = isinstance(value, tuple) and isinstance(value, cls)
    return has_fields(type(value)) and not is_named_tuple_there


def with_fields(
    prepared: Any,
    cls: type,
    restrict: Callable[[Any], Any],
    check: Callable[[Any], None] | None,
) -> Any:
    """Return a type for a class with fields, which pydantic knows as `prepared`.

    Args:
        prepared: The class, or its stand-in.
        cls: The class.
        restrict: Gets a value of another class, and returns what pydantic may see of it.
        check: Gets each instance before it is written, and may refuse it.
    """
    keeps_subclass = config_of(cls).get("revalidate_instances", "never") == "never"

    # Each value is restricted once: before pydantic converts it, or else before it is written.
    def validate(value: Any) -> Any:
        own = type(value)
        is_kept = own is cls or (keeps_subclass and cls in own.__mro__)
        return value if is_kept else restrict(value)

    def serialize(value: Any) -> Any:
        own = type(value)
        if own is not cls:
            if cls not in own.__mro__:
                # Older releases of pydantic would write any object with the same attributes.
                raise PydanticSerializationUnexpectedValue(cls.__name__)
            value = restrict(value)
        if check:
            check(value)
        return value

    return _filtered(prepared, validate, serialize)


def _filtered(
    prepared: Any,
    validate: Callable[[Any], Any],
    serialize: Callable[[Any], Any] | None,
) -> Any:
    """Return a type whose values pass a function before pydantic validates or writes them."""

    def schema(source: Any, handler: GetCoreSchemaHandler) -> Any:
        inner = handler(source)
        if serialize:
            # In a layer of its own, since a serializer replaces any other of the same layer.
            serializer = core_schema.wrap_serializer_function_ser_schema(
                lambda value, write: write(serialize(value)), schema=inner
            )
            inner = core_schema.no_info_after_validator_function(
                lambda value: value, inner, serialization=serializer
            )
        return core_schema.no_info_before_validator_function(validate, inner)

    return Annotated[prepared, GetPydanticSchema(schema)]


def _name_of(cls: Any) -> str:
    """Return the name of a class; `Page` for pydantic's class `Page[Item]`."""
    return str(getattr(cls, "__name__", "")).partition("[")[0]


def _misfit(value: Any, cls: Any) -> Unshowable:
    if isinstance(cls, Unknown):
        return Unshowable(
            f"{cls.__name__} cannot be evaluated; import it at the top level of its "
            "module, and not only for type checkers"
        )
    name = type(value).__name__
    return Unshowable(
        f"a {name} is no {cls.__name__}; send the declared type, or add {name} to the "
        "annotation"
    )
