"""Builds the form of an annotation, once for each class of entities."""

from __future__ import annotations

import dis
import sys
import typing
from collections import Counter, OrderedDict, abc, defaultdict, deque
from contextlib import contextmanager
from functools import cached_property
from types import FunctionType, NoneType, UnionType
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar, get_args, get_origin

from clusterkit.introspection import annotations_of
from clusterkit.wire.class_fields import fields_of, is_model
from clusterkit.wire.declared_types import (
    aliased,
    evaluated,
    is_typed_dict,
    marked_type,
    qualifiers_of,
)
from clusterkit.wire.state import converted
from clusterkit.wire.state.containers import ANY, Deque, FixedTuple, Items, Map
from clusterkit.wire.state.form import Form, Unsupported
from clusterkit.wire.state.leaves import INT, LEAVES, STR, constants, leaf_of
from clusterkit.wire.state.objects import Object, object_of
from clusterkit.wire.state.unions import Alias, Union, has_tag

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from clusterkit.wire.class_fields import Field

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

_SECRETS: Final = {"SecretStr": STR, "SecretBytes": LEAVES[bytes]}


class _Scope(NamedTuple):
    """Where an annotation stands.

    Attributes:
        home: The class or alias that it was written in.
        variables: The forms that the type variables of `home` stand for.
        enum_values: See `leaf_of`.
    """

    home: Any
    variables: tuple[tuple[Any, Form], ...] = ()
    enum_values: bool = False

    def evaluate(self, annotation: Any) -> Any:
        """Return the type that text names; other annotations as they are."""
        if not isinstance(annotation, str | typing.ForwardRef):
            return annotation
        home = self.home
        names = {name: getattr(home, name) for name in _nested_types(home)}
        names |= getattr(sys.modules.get(home.__module__), "__dict__", {})
        names |= {each.__name__: each for each in (home, *_parameters(home))}
        try:
            return evaluated(annotation, names)
        except Exception as error:  # noqa: BLE001 - an annotation is any expression
            text = getattr(annotation, "__forward_arg__", annotation)
            raise Unsupported(
                f"the annotation {text!r} cannot be evaluated: {error}; define or import "
                f"its names at the top level of {home.__module__}",
                may_pass=True,
            ) from None


def form_of(annotation: Any, home: type) -> Form:
    """Return the form of an annotation that was written in the class `home`.

    Raises:
        Unsupported: The annotation, or one inside it, has no form.
    """
    try:
        return _Builder().whole(annotation, home)
    except RecursionError:
        raise Unsupported(
            "the annotation is defined by itself without an end"
        ) from None


class _Builder:
    """Builds each form once, so that an annotation that contains itself has an end."""

    def __init__(self) -> None:
        self._known: dict[Any, Form] = {}
        self._unfinished: list[tuple[Form, str]] = []
        self._field = ""
        self._unnamed_forms: dict[type, Form] = {}

    def whole(self, annotation: Any, home: type) -> Form:
        form = self._form(annotation, _Scope(home))
        for each, field in self._unfinished:
            with self._in_field(field):
                each.finish()
        form, *others = (whole := form.resolved()).choices()
        return whole if others else form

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

    def _once(self, make: Callable[..., Form], *parts: Any) -> Form:
        if (make, parts) not in self._known:
            self._add((make, parts), make(*parts))
        return self._known[make, parts]

    def _add(self, key: Any, form: Form) -> None:
        self._known[key] = form
        self._unfinished.append((form, self._field))

    def _form(self, annotation: Any, scope: _Scope) -> Form:
        annotation, _ = qualifiers_of(NoneType if annotation is None else annotation)
        origin, arguments = get_origin(annotation), get_args(annotation)
        if isinstance(annotation, str | typing.ForwardRef):
            text = str(getattr(annotation, "__forward_arg__", annotation))
            return self._alias((text, scope), text, scope.evaluate(annotation), scope)
        if annotation is typing.Self:
            return dict(scope.variables).get(annotation) or self._named(
                annotation, annotation, scope
            )
        if isinstance(annotation, TypeVar):
            bound = dict(scope.variables).get(annotation)
            return bound or self._form(_widest(annotation), scope)
        if origin in (typing.Union, UnionType):
            return self._once(
                self._union, *(self._form(each, scope) for each in arguments)
            )
        if getattr(origin, "_name", "") == "Literal":
            name = f"Literal[{', '.join(map(repr, arguments))}]"
            return self._once(_literal, name, arguments, scope.enum_values)
        return self._named(annotation, origin or annotation, scope)

    def _named(self, annotation: Any, cls: Any, scope: _Scope) -> Form:
        """Return the form of a class or an alias, with its arguments if it has some."""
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
        forms = tuple(self._form(each, scope) for each in get_args(annotation))
        if meant is not None:
            variables = tuple(zip(_parameters(cls), forms, strict=False))
            inner = _Scope(cls, variables, scope.enum_values)
            return self._alias(inner, cls.__name__, meant, inner)
        form = self._container(cls, forms) or self._class(annotation, cls, forms, scope)
        # A class with a tag stands for its subclasses too.
        return self._once(self._union, form) if has_tag(form) else form

    def _union(self, *members: Form) -> Form:
        return Union(*members, form_of=self._unnamed)

    def _alias(self, key: Any, name: str, meant: Any, scope: _Scope) -> Form:
        if key not in self._known:
            alias = self._known[key] = Alias(name)
            self._known[key] = alias.target = self._form(meant, scope)
        return self._known[key]

    def _tuple(self, annotation: Any, scope: _Scope) -> Form:
        arguments = get_args(annotation)
        if any(getattr(each, "__unpacked__", False) for each in arguments):
            raise Unsupported(f"{annotation!r} has a part of any length; use a class")
        if not hasattr(annotation, "__args__"):
            return self._once(Items, tuple, ANY)
        if arguments[1:] == (...,):
            return self._once(Items, tuple, self._form(arguments[0], scope))
        return self._once(FixedTuple, *(self._form(each, scope) for each in arguments))

    def _container(self, cls: type, forms: tuple[Form, ...]) -> Form | None:
        cls = _CONCRETE.get(cls, cls)
        first, second, *_ = *forms, ANY, ANY
        if cls in (list, set, frozenset):
            return self._once(Items, cls, first)
        if cls in (dict, OrderedDict, Counter):
            return self._once(Map, cls, first, INT if cls is Counter else second)
        if cls is defaultdict:
            raise Unsupported("a defaultdict would lose its factory; use a dict")
        return self._once(Deque, first) if cls is deque else None

    def _class(
        self, annotation: Any, cls: type, forms: tuple[Form, ...], scope: _Scope
    ) -> Form:
        key = (cls, forms, scope.enum_values)
        if key in self._known:
            return self._known[key]
        form = leaf_of(marked_type(cls) or cls, enum_values=scope.enum_values)
        if form is None and (fields := fields_of(cls)) is not None:
            form = object_of(cls, fields)
            self._add(key, form)
            self._fill(form, cls, fields, forms, scope)
            return form
        self._add(key, form or self._converted(annotation, cls, forms))
        return self._known[key]

    def _fill(
        self,
        form: Object,
        cls: Any,
        fields: dict[str, Field],
        arguments: tuple[Form, ...],
        outer: _Scope,
    ) -> None:
        """Add the forms of the fields of a class."""
        # A class without a configuration has that of the model around it.
        config = getattr(
            cls, "model_config" if is_model(cls) else "__pydantic_config__", None
        )
        enum_values = (
            outer.enum_values if config is None else config.get("use_enum_values")
        )
        scopes = [
            scope._replace(variables=(*scope.variables, (typing.Self, form)))
            for scope in self._scopes(cls, arguments, enum_values=bool(enum_values))
        ]
        if form.extra is not None:
            form.extra = self._extra(scopes)
        if is_typed_dict(cls):  # it repeats the annotations of its bases
            scopes.reverse()
        for name, field in fields.items():
            scope = next(
                (s for s in scopes if name in annotations_of(s.home)), scopes[0]
            )
            with self._in_field(f"{cls.__name__}.{name}"):
                form.forms[name] = self._form(field.annotation, scope)
                _, qualifiers = qualifiers_of(scope.evaluate(field.annotation))
            # With postponed annotations, `__optional_keys__` follows only `total`.
            is_optional = name in getattr(cls, "__optional_keys__", ())
            if "NotRequired" in qualifiers or (
                is_optional and "Required" not in qualifiers
            ):
                form.optional.add(name)
        if has_tag(form):  # a program cannot declare these fields on a library's class
            for name in sorted(_set_after_init(cls) - fields.keys()):
                form.forms[name] = ANY
                form.optional.add(name)

    def _extra(self, scopes: list[_Scope]) -> Form:
        """Return the form of the extra values of a model, which may declare their type."""
        for scope in scopes:
            declared = annotations_of(scope.home).get("__pydantic_extra__")
            if declared and not scope.home.__module__.startswith("pydantic."):
                *_, item = Any, *get_args(scope.evaluate(declared))
                return self._form(item, scope)
        return ANY

    def _scopes(
        self, cls: type, arguments: tuple[Form, ...], *, enum_values: bool
    ) -> Iterator[_Scope]:
        """Yield the scope of a class, and then those of its bases."""
        variables = tuple(zip(_parameters(cls), arguments, strict=False))
        scope = _Scope(cls, variables, enum_values)
        yield scope
        for base in vars(cls).get("__orig_bases__", cls.__bases__):
            origin = get_origin(base) or base
            if isinstance(origin, type) and origin not in (
                typing.Generic,
                typing.Protocol,
            ):
                forms = tuple(self._form(each, scope) for each in get_args(base))
                yield from self._scopes(origin, forms, enum_values=enum_values)

    def _converted(self, annotation: Any, cls: type, forms: tuple[Form, ...]) -> Form:
        if cls.__module__.startswith("pydantic."):
            if cls.__name__ == "Json":  # the field holds what was parsed
                return ANY
            if hasattr(cls, "get_secret_value"):
                content = _SECRETS.get(cls.__name__) or (*forms, ANY)[0]
                return converted.of_secret(cls, content)
        form = converted.of_pydantic(cls, annotation) or converted.of_registered(
            cls, converted.Content(self._unnamed)
        )
        if form is None:
            raise Unsupported(
                f"{cls.__name__} declares no fields; make it a dataclass, or register() "
                "it with encode= and decode=",
                may_pass=True,
            )
        return form

    def _unnamed(self, cls: type) -> Form:
        """Return the form of a class that no annotation names, when a value has it."""
        if cls not in self._unnamed_forms:
            self._unnamed_forms[cls] = form_of(cls, cls)
        return self._unnamed_forms[cls]


def _literal(name: str, values: tuple[Any, ...], enum_values: bool) -> Form:  # noqa: FBT001
    return constants(name, values, enum_values=enum_values)


def _set_after_init(cls: type) -> set[str]:
    """Return the attributes that `__post_init__` assigns. A load does not run it."""
    methods = (vars(base).get("__post_init__") for base in cls.__mro__)
    return {
        step.argval
        for method in methods
        if isinstance(method, FunctionType)
        for step in dis.get_instructions(method)
        if step.opname == "STORE_ATTR"
        and not isinstance(getattr(cls, step.argval, None), cached_property)
    }


def _widest(variable: TypeVar) -> Any:
    """Return the type of a variable that has got no argument."""
    if getattr(variable, "has_default", bool)():
        return variable.__default__  # type: ignore[attr-defined]
    if variable.__constraints__:
        return typing.Union[variable.__constraints__]  # noqa: UP007 - of a tuple
    return variable.__bound__ or Any


def _parameters(home: Any) -> tuple[Any, ...]:
    return getattr(home, "__type_params__", ()) or getattr(home, "__parameters__", ())


def _nested_types(home: Any) -> list[str]:
    members = vars(home) if isinstance(home, type) else {}
    return [
        n
        for n, member in members.items()
        if isinstance(member, type) or get_origin(member)
    ]
