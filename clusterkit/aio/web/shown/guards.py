"""Keeps pydantic from showing more of an instance than its own class, or its annotation, allows."""

from __future__ import annotations

from collections import deque
from copy import copy
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any

from pydantic import TypeAdapter

from clusterkit.aio.web.shown.kinds import class_of, has_fields, is_of_pydantic
from clusterkit.aio.web.shown.masks import hidden_by, is_excluded, stricter_fields
from clusterkit.aio.web.shown.refusals import Unshowable
from clusterkit.annotations.fields import declared_fields, field_types, is_named_tuple

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.aio.web.shown.writing import Writer


class Guards:
    """What a prepared type does with an instance before pydantic sees it.

    Args:
        writer_for: Returns the writer for an annotation.
        fallback: Converts a value that pydantic cannot write.
    """

    def __init__(
        self, writer_for: Callable[[Any], Writer], fallback: Callable[[Any], Any]
    ) -> None:
        self._writer_for, self._fallback = writer_for, fallback

    def restricted(self, declared: Any, value: Any) -> Any:
        """Return a value without what its own classes hide, and the declared class would show."""
        own: type = type(value)
        if has_fields(own):
            value = self._restricted_instance(declared, value)
        if not is_of_pydantic(declared) or is_of_pydantic(own):
            return value
        # Pydantic is about to make a model of it, and no guard runs inside of a model.
        restrict = partial(
            self._restricted_parts, self._writer_for(declared).field_classes
        )
        if not has_fields(own):
            return restrict(value)
        names = declared_fields(declared).keys() & declared_fields(own)
        return replaced(value, {name: restrict(getattr(value, name)) for name in names})

    def _restricted_instance(self, declared: Any, value: Any) -> Any:
        own: type = type(value)
        fields = {}
        for name in stricter_fields(own, declared):
            if is_named_tuple(own) or hasattr(own, "__attrs_attrs__"):
                writer = self._writer_for(field_types(own)[name])
                data = {}
                if not is_excluded(own, name):
                    data[name] = writer.write(getattr(value, name))
            else:
                data = self._writer_for(own).field_of(value, name)
            if name not in data:
                raise hidden_by(own, f"the field {name!r}", class_of(declared))
            writer = self._writer_for(field_types(declared)[name])
            fields[name] = writer.validate(data[name], by_name=True)
        return replaced(value, fields) if fields else value

    def _restricted_parts(self, field_classes: list[Any], value: Any) -> Any:
        """Restrict each instance in a value for the one of `field_classes` that it is most like."""
        cls: type = type(value)
        restrict = partial(self._restricted_parts, field_classes)
        if cls in (list, tuple, deque):
            return cls(map(restrict, value))
        if isinstance(value, dict):
            return {key: restrict(item) for key, item in value.items()}
        if not has_fields(cls) or cls in map(class_of, field_classes):
            return value
        names = declared_fields(cls).keys()
        alike = [each for each in field_classes if class_of(each) in cls.__mro__]
        alike += [each for each in field_classes if names >= field_types(each).keys()]
        return self.restricted(alike[0], value) if alike else value

    def check_loose_fields(self, model: Any, types: dict[str, Any], value: Any) -> None:
        """Refuse a model of which pydantic shows more than the `types` of some fields declare."""
        for name, hint in types.items():
            if not (count := _count_keys(self._by_pydantic(model, value, name))):
                continue
            declared = self._writer_for(hint).write(getattr(value, name))
            if count > _count_keys(declared):
                raise Unshowable(
                    f"the field {name!r} of {class_of(model).__name__} holds a value "
                    "with more fields than its declared class; send that class, or "
                    "give each generic model its arguments"
                )

    def _by_pydantic(self, model: Any, value: Any, name: str) -> Any:
        """Return what pydantic alone writes for one field of a model."""
        dump = partial(
            _adapter_of(model).dump_python,
            mode="json",
            warnings="error",
            fallback=self._fallback,
        )
        if getattr(model, "__pydantic_root_model__", False):
            return dump(value)
        data = dump(value, include={name})
        return [*data.values()] if isinstance(data, dict) else data


def replaced(instance: Any, fields: dict[str, Any]) -> Any:
    """Return a copy of an instance with other values, also if its class is frozen."""
    if is_named_tuple(type(instance)):
        return instance._replace(**fields)
    instance = copy(instance)
    for name, item in fields.items():
        object.__setattr__(instance, name, item)
    return instance


@lru_cache(maxsize=1024)
def _adapter_of(model: Any) -> TypeAdapter[Any]:
    return TypeAdapter(model)


def _count_keys(data: Any) -> int:
    if isinstance(data, dict):
        return len(data) + sum(map(_count_keys, data.values()))
    return sum(map(_count_keys, data)) if isinstance(data, list) else 0
