"""Builds the values that a handler declares from the JSON that an operator has typed.

Typed input is new, unlike a stored state. So constructors and validators run, and a field
that a dataclass lacks is a mistake.
"""

from __future__ import annotations

import inspect
import json
from collections.abc import Iterable, Mapping
from itertools import chain, repeat
from types import UnionType
from typing import TYPE_CHECKING, Any, Final, Union, get_args, get_origin

from clusterkit.actors.typecheck.annotations import MAX_DEPTH, compile_test, plain_type
from clusterkit.actors.typecheck.values import annotation_text, shortened
from clusterkit.errors import BadArguments
from clusterkit.wire.state.leaves import leaf_of
from clusterkit.wire.state.schema import ReadContext
from clusterkit.wire.values.class_fields import fields_of, is_named_tuple
from clusterkit.wire.values.declared_types import evaluated, is_typed_dict

if TYPE_CHECKING:
    from clusterkit.actors.handlers import Handler

_SEQUENCES: Final = (tuple, set, frozenset)
"""What a list of JSON becomes, if that is declared."""


def built_arguments(handler: Handler, args: list[Any]) -> list[Any]:
    """Return the arguments, with an instance in place of the JSON for each.

    An argument that fits its annotation stays as it is.

    Raises:
        BadArguments: One cannot be built. The text says where, and why.
    """
    names = getattr(inspect.unwrap(handler.function), "__globals__", {})
    parameters = chain.from_iterable(
        repeat(p) if p.kind is p.VAR_POSITIONAL else [p]
        for p in handler.parameters
        if p.kind not in (p.KEYWORD_ONLY, p.VAR_KEYWORD)
    )
    built = [_argument(p, v, names) for p, v in zip(parameters, args, strict=False)]
    return built + args[len(built) :]


def _argument(parameter: inspect.Parameter, value: Any, names: dict[str, Any]) -> Any:
    if parameter.annotation is parameter.empty or value is parameter.default:
        return value
    test = compile_test(parameter.annotation, names)
    if test is None or test.misfit(value) is None:
        return value
    try:
        annotation = evaluated(parameter.annotation, names)
        if not _is_beyond_json(annotation):
            return value  # whether the handler takes it is up to `check_arguments`
    except Exception:  # noqa: BLE001 - as in `compile_test`, such an annotation takes all
        return value
    return _built(annotation, value, parameter.name)


def _is_beyond_json(annotation: Any, depth: int = 0) -> bool:
    """Return whether an annotation names a class that has to be built."""
    annotation = plain_type(annotation)
    cls = get_origin(annotation) or annotation
    if isinstance(cls, type) and cls.__module__ != "builtins":
        if leaf_of(cls, enum_values=False) is not None:
            return True
        if fields_of(cls) is not None:
            return not is_typed_dict(cls)
    inside = get_args(annotation) if depth < MAX_DEPTH else ()
    return any(_is_beyond_json(each, depth + 1) for each in inside)


def _built(annotation: Any, value: Any, path: str) -> Any:
    annotation = plain_type(annotation)
    origin, inside = get_origin(annotation), get_args(annotation)
    if origin in (Union, UnionType):
        return _first_that_fits(inside, value, path)
    cls = origin or annotation
    try:
        if isinstance(cls, type):
            value = _instance(cls, inside, value, path)
    except BadArguments:
        raise
    except Exception as error:  # noqa: BLE001 - a constructor may raise anything
        raise BadArguments(_problems(error, cls, path)) from None
    test = compile_test(annotation, {})
    if test is not None and (found := test.misfit(value)) is not None:
        raise BadArguments(f"{path}{found.path} is {found.expected}, not {found.given}")
    return value


def _first_that_fits(members: tuple[Any, ...], value: Any, path: str) -> Any:
    if value is None and type(None) in members:
        return None
    problems = []
    for member in members:
        try:
            return _built(member, value, path)
        except BadArguments as error:
            problems += [str(error)] * (member is not type(None))
    raise BadArguments("; or ".join(problems))


def _instance(cls: Any, inside: tuple[Any, ...], value: Any, path: str) -> Any:
    """Return an instance of a class; the value itself if that has the wrong form."""
    if (fields := fields_of(cls)) is not None:
        if "__pydantic_validator__" in vars(cls):
            return cls.__pydantic_validator__.validate_json(json.dumps(value))
        if is_named_tuple(cls) and type(value) is list and len(value) <= len(fields):
            value = dict(zip(fields, value, strict=False))
        if type(value) is not dict:
            return value
        declared = {name: field.annotation for name, field in fields.items()}
        return cls(
            **{
                k: _built(declared.get(k, Any), v, f"{path}.{k}")
                for k, v in value.items()
            }
        )
    if cls in (int, float, bool, str, type(None)):
        return value
    if (leaf := leaf_of(cls, enum_values=False)) is not None:
        return leaf.read(value, ReadContext())
    return _container(cls, inside, value, path)


def _container(cls: type, inside: tuple[Any, ...], value: Any, path: str) -> Any:
    if type(value) is dict and issubclass(cls, Mapping) and len(inside) == 2:
        keys, items = inside
        return {
            _key(keys, k, path): _built(items, v, f"{path}[{k!r}]")
            for k, v in value.items()
        }
    if type(value) is list and issubclass(cls, Iterable):
        is_fixed = cls is tuple and ... not in inside
        kinds = chain(inside, repeat(Any)) if is_fixed else repeat((*inside, Any)[0])
        pairs = enumerate(zip(kinds, value, strict=False))
        built = [_built(kind, v, f"{path}[{i}]") for i, (kind, v) in pairs]
        return cls(built) if cls in _SEQUENCES else built
    return value


def _key(annotation: Any, key: str, path: str) -> Any:
    """Return the key of a map. In JSON a number has to be written as text there."""
    is_number = plain_type(annotation) is int
    return int(key) if is_number else _built(annotation, key, f"a key of {path}")


def _problems(error: Exception, cls: type, path: str) -> str:
    if type(error).__module__.startswith("pydantic") and hasattr(error, "errors"):
        return "; ".join(
            f"{'.'.join(map(str, (path, *each['loc'])))}: {each['msg']}"
            for each in error.errors()
        )
    text = error.args[0] if error.args else type(error).__name__
    return f"{path} is no valid {shortened(annotation_text(cls))}: {text}"
