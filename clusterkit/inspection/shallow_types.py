"""Reads annotations as the previous release does, for what `entity check` compares with it.

That release takes a generic alias, a type variable and text with a missing name for any value.
If only one side saw through them, the check would report changes in an unchanged class.
"""

from __future__ import annotations

from inspect import unwrap
from types import UnionType
from typing import TYPE_CHECKING, Any, Union, get_args, get_origin

from clusterkit.annotations.evaluation import evaluated, written_in
from clusterkit.annotations.fields import declared_fields
from clusterkit.annotations.forms import aliased, qualifiers_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


def annotation_of(function: Callable[..., Any], parameter: str) -> Any:
    """Return the annotation of a parameter, or of `return`; `Any` if a name is missing."""
    names = getattr(unwrap(function), "__globals__", {})
    try:
        return evaluated(written_in(function, parameter), names)
    except Exception:  # noqa: BLE001 - an annotation is any expression
        return Any


def members_of(annotation: Any) -> list[Any]:
    """Return the members of a union, or the one annotation."""
    annotation, _ = qualifiers_of(annotation)
    if (named := aliased(annotation)) is not None:
        return members_of(named)
    if get_origin(annotation) in (Union, UnionType):
        return [member for each in get_args(annotation) for member in members_of(each)]
    return [annotation]


def field_types(annotation: Any) -> dict[str, Any]:
    """Return the annotations of the fields of a class, as they are declared."""
    return {n: field.annotation for n, field in declared_fields(annotation).items()}


def types_in(annotations: list[Any]) -> Iterator[type]:
    """Yield the types that annotations name. A checksum depends on their order."""
    waiting, seen = list(annotations), {}
    while waiting:
        hint, _ = qualifiers_of(waiting.pop())
        if hint is not None and id(hint) not in seen:
            seen[id(hint)] = hint
            cls = get_origin(hint) or hint
            waiting += [aliased(cls), *get_args(hint)]
            if isinstance(cls, type):
                yield cls
                waiting += field_types(cls).values()
