"""Builds the schema of an annotation, once for each class of entities."""

from __future__ import annotations

import dis
import typing
from collections import Counter, OrderedDict, abc, defaultdict, deque
from contextlib import contextmanager
from functools import cached_property
from types import FunctionType, NoneType, UnionType
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar, get_args, get_origin

from clusterkit.annotations.evaluation import evaluated, names_in, parameters_of
from clusterkit.annotations.fields import fields_of, is_model, is_required_key
from clusterkit.annotations.forms import (
    aliased,
    default_of,
    is_typed_dict,
    marked_type,
    qualifiers_of,
    widest,
)
from clusterkit.introspection import annotations_of
from clusterkit.values.rows import converted
from clusterkit.values.rows.containers import ANY, Deque, FixedTuple, Items, Map
from clusterkit.values.rows.leaves import INT, LEAVES, STR, constants, leaf_of
from clusterkit.values.rows.objects import Object, object_of
from clusterkit.values.rows.schema import Schema, Unsupported
from clusterkit.values.rows.unions import Alias, Union, has_tag

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from clusterkit.annotations.fields import Field

_CONCRETE: Final[dict[Any, type]] = {
    abc.Collection: list,
    abc.Sequence: list,
    abc.MutableSequence: list,
    abc.Set: set,
    abc.MutableSet: set,
    abc.Mapping: dict,
    abc.MutableMapping: dict,
}
"""The one type that the values of an abstract annotation must have."""

_NOT_BASES: Final = (typing.Generic, typing.Protocol)
_SECRETS: Final = {"SecretStr": STR, "SecretBytes": LEAVES[bytes]}


class _Scope(NamedTuple):
    """The context in which an annotation is evaluated.

    Attributes:
        owner: The class or alias that it was written in.
        variables: The schemas that the type variables of `owner` stand for.
        enum_values: See `leaf_of`.
    """

    owner: Any
    variables: tuple[tuple[Any, Schema], ...] = ()
    enum_values: bool = False


def schema_of(annotation: Any, owner: type) -> Schema:
    """Return the schema of an annotation that was written in the class `owner`.

    Raises:
        Unsupported: The annotation, or one inside it, has no schema.
    """
    try:
        return _Builder().root(annotation, owner)
    except RecursionError:
        raise Unsupported(
            "the annotation is defined by itself without an end"
        ) from None


def annotation_in(owner: type, annotation: Any) -> Any:
    """Return an annotation that was written in a class, with the text in it evaluated.

    Raises:
        Unsupported: The text cannot be evaluated, perhaps not yet.
    """
    try:
        return evaluated(annotation, names_in(owner))
    except Exception as error:  # noqa: BLE001 - an annotation is any expression
        text = getattr(annotation, "__forward_arg__", annotation)
        raise Unsupported(
            f"the annotation {text!r} cannot be evaluated: {error}; define or import "
            f"its names at the top level of {owner.__module__}",
            is_temporary=True,
        ) from None


class _Builder:
    """Builds each schema only once, so that a recursive annotation does not loop."""

    def __init__(self) -> None:
        self._known: dict[Any, Schema] = {}
        self._unfinished: list[tuple[Schema, str]] = []
        self._field = ""
        self._unnamed_schemas: dict[type, Schema] = {}

    def root(self, annotation: Any, owner: type) -> Schema:
        schema = self._schema(annotation, _Scope(owner))
        for each, field in self._unfinished:
            with self._in_field(field):
                each.finish()
        schema, *others = (root := schema.resolved()).choices()
        return root if others else schema

    @contextmanager
    def _in_field(self, field: str) -> Iterator[None]:
        outer, self._field = self._field, field
        try:
            yield
        except Unsupported as error:
            error.field = error.field or field
            raise
        finally:
            self._field = outer

    def _cached(self, make: Callable[..., Schema], *parts: Any) -> Schema:
        if (make, parts) not in self._known:
            self._add((make, parts), make(*parts))
        return self._known[make, parts]

    def _add(self, key: Any, schema: Schema) -> None:
        self._known[key] = schema
        self._unfinished.append((schema, self._field))

    def _schema(self, annotation: Any, scope: _Scope) -> Schema:
        annotation, _ = qualifiers_of(NoneType if annotation is None else annotation)
        origin, arguments = get_origin(annotation), get_args(annotation)
        if isinstance(annotation, str | typing.ForwardRef):
            text = str(getattr(annotation, "__forward_arg__", annotation))
            meant = annotation_in(scope.owner, annotation)
            return self._alias((text, scope), text, meant, scope)
        if annotation is typing.Self:
            return dict(scope.variables).get(annotation) or self._named(
                annotation, annotation, scope
            )
        if isinstance(annotation, TypeVar):
            # By name: in text, Python prefers a module's `T` to that of `class Page[T]`.
            named = {getattr(v, "__name__", ""): each for v, each in scope.variables}
            bound = named.get(annotation.__name__)
            unbound = default_of(annotation, widest(annotation))
            return bound or self._schema(unbound, scope)
        if origin in (typing.Union, UnionType):
            members = (self._schema(each, scope) for each in arguments)
            return self._cached(self._union, *members)
        if getattr(origin, "_name", "") == "Literal":
            name = f"Literal[{', '.join(map(repr, arguments))}]"
            return self._cached(_literal, name, arguments, scope.enum_values)
        if getattr(annotation, "__module__", "") == "freezegun.api":
            # freezegun has replaced the name `datetime` or `date` by a subclass.
            annotation = annotation.__base__
        return self._named(annotation, origin or annotation, scope)

    def _named(self, annotation: Any, cls: Any, scope: _Scope) -> Schema:
        """Return the schema of a class or an alias, with its arguments if it has some."""
        if cls in (Any, object, typing.Final):
            return ANY
        if cls is typing.LiteralString:
            return STR
        if cls is tuple:
            return self._tuple(annotation, scope)
        meant = aliased(cls)
        if meant is None and not isinstance(cls, type):
            raise Unsupported(f"{annotation!r} is not a type that a state can have")
        if cls is type or cls is abc.Callable:
            raise Unsupported("classes and functions cannot be stored; store a name")
        args = tuple(self._schema(each, scope) for each in get_args(annotation))
        if meant is not None:
            variables = tuple(zip(parameters_of(cls), args, strict=False))
            inner = _Scope(cls, variables, scope.enum_values)
            return self._alias(inner, cls.__name__, meant, inner)
        schema = self._container(cls, args) or self._class(annotation, cls, args, scope)
        # A class with a tag stands for its subclasses too.
        return self._cached(self._union, schema) if has_tag(schema) else schema

    def _union(self, *members: Schema) -> Schema:
        return Union(*members, schema_of=self._unnamed)

    def _alias(self, key: Any, name: str, meant: Any, scope: _Scope) -> Schema:
        if key not in self._known:
            alias = self._known[key] = Alias(name)
            self._known[key] = alias.target = self._schema(meant, scope)
        return self._known[key]

    def _tuple(self, annotation: Any, scope: _Scope) -> Schema:
        arguments = get_args(annotation)
        if any(getattr(each, "__unpacked__", False) for each in arguments):
            raise Unsupported(f"{annotation!r} has a part of any length; use a class")
        if not hasattr(annotation, "__args__"):
            return self._cached(Items, tuple, ANY)
        if arguments[1:] == (...,):
            return self._cached(Items, tuple, self._schema(arguments[0], scope))
        return self._cached(FixedTuple, *(self._schema(a, scope) for a in arguments))

    def _container(self, cls: type, schemas: tuple[Schema, ...]) -> Schema | None:
        cls = _CONCRETE.get(cls, cls)
        first, second, *_ = *schemas, ANY, ANY
        if cls in (list, set, frozenset):
            return self._cached(Items, cls, first)
        if cls in (dict, OrderedDict, Counter):
            return self._cached(Map, cls, first, INT if cls is Counter else second)
        if cls is defaultdict:
            raise Unsupported("a defaultdict would lose its factory; use a dict")
        return self._cached(Deque, first) if cls is deque else None

    def _class(
        self, annotation: Any, cls: type, schemas: tuple[Schema, ...], scope: _Scope
    ) -> Schema:
        key = (cls, schemas, scope.enum_values)
        if key in self._known:
            return self._known[key]
        schema = leaf_of(marked_type(cls) or cls, enum_values=scope.enum_values)
        if schema is None and (fields := fields_of(cls)) is not None:
            schema = object_of(cls, fields)
            self._add(key, schema)
            self._fill(schema, cls, fields, schemas, scope)
            return schema
        self._add(key, schema or self._convert(annotation, cls, schemas))
        return self._known[key]

    def _fill(
        self,
        schema: Object,
        cls: Any,
        fields: dict[str, Field],
        arguments: tuple[Schema, ...],
        outer: _Scope,
    ) -> None:
        """Add the schemas of the fields of a class."""
        # A class without a configuration has that of the model around it.
        config = getattr(
            cls, "model_config" if is_model(cls) else "__pydantic_config__", None
        )
        enum_values = (
            outer.enum_values if config is None else config.get("use_enum_values")
        )
        scopes = [
            scope._replace(variables=(*scope.variables, (typing.Self, schema)))
            for scope in self._scopes(cls, arguments, enum_values=bool(enum_values))
        ]
        if schema.extra is not None:
            schema.extra = self._extra(scopes)
        if is_typed_dict(cls):  # it repeats the annotations of its bases
            scopes.reverse()
        for name, field in fields.items():
            declaring = (s for s in scopes if name in annotations_of(s.owner))
            scope = next(declaring, scopes[0])
            with self._in_field(f"{cls.__name__}.{name}"):
                schema.schemas[name] = self._schema(field.annotation, scope)
            if is_typed_dict(cls) and not is_required_key(cls, name):
                schema.optional.add(name)
        # A program cannot declare these fields on a library's class.
        if has_tag(schema):
            for name in sorted(_set_after_init(cls) - fields.keys()):
                schema.schemas[name] = ANY
                schema.optional.add(name)

    def _extra(self, scopes: list[_Scope]) -> Schema:
        """Return the schema of the extra values of a model, which may declare their type."""
        for scope in scopes:
            declared = annotations_of(scope.owner).get("__pydantic_extra__")
            if declared and not scope.owner.__module__.startswith("pydantic."):
                *_, item = Any, *get_args(annotation_in(scope.owner, declared))
                return self._schema(item, scope)
        return ANY

    def _scopes(
        self, cls: type, arguments: tuple[Schema, ...], *, enum_values: bool
    ) -> Iterator[_Scope]:
        """Yield the scope of a class, and then those of its bases."""
        variables = tuple(zip(parameters_of(cls), arguments, strict=False))
        scope = _Scope(cls, variables, enum_values)
        yield scope
        for base in vars(cls).get("__orig_bases__", cls.__bases__):
            origin = get_origin(base) or base
            if isinstance(origin, type) and origin not in _NOT_BASES:
                schemas = tuple(self._schema(each, scope) for each in get_args(base))
                yield from self._scopes(origin, schemas, enum_values=enum_values)

    def _convert(self, annotation: Any, cls: type, args: tuple[Schema, ...]) -> Schema:
        if cls.__module__.startswith("pydantic."):
            if cls.__name__ == "BaseModel":
                raise Unsupported(
                    "BaseModel does not say which model to read back; name the model's "
                    "own class, or a union of such classes"
                )
            if cls.__name__ == "Json":  # the field holds what was parsed
                return ANY
            if hasattr(cls, "get_secret_value"):
                content = _SECRETS.get(cls.__name__) or (*args, ANY)[0]
                return converted.of_secret(cls, content)
        schema = converted.of_pydantic(cls, annotation) or converted.of_registered(
            cls, converted.EncodedSchema(self._unnamed)
        )
        if schema is None:
            raise Unsupported(
                f"{cls.__name__} declares no fields; make it a dataclass, or register() "
                "it with encode= and decode=",
                is_temporary=True,
            )
        return schema

    def _unnamed(self, cls: type) -> Schema:
        """Return the schema of a value's class that no annotation names."""
        if cls not in self._unnamed_schemas:
            self._unnamed_schemas[cls] = schema_of(cls, cls)
        return self._unnamed_schemas[cls]


def _literal(name: str, values: tuple[Any, ...], enum_values: bool) -> Schema:  # noqa: FBT001
    return constants(name, values, enum_values=enum_values)


def _set_after_init(cls: type) -> set[str]:
    """Return the attributes that `__post_init__` assigns. A load does not run it."""
    methods = (vars(base).get("__post_init__") for base in cls.__mro__)
    return {
        op.argval
        for method in methods
        if isinstance(method, FunctionType)
        for op in dis.get_instructions(method)
        if op.opname == "STORE_ATTR"
        and not isinstance(getattr(cls, op.argval, None), cached_property)
    }
