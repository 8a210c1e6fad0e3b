"""The schemas of unions and aliases.

A row does not name types, so the members of a union must differ in JSON: by their JSON
type, or as classes with a *tag*: a `Literal` field that has different values in each class.

The object of a tagged dataclass names its class in `$class` if it is of a subclass, or if
the union also has a `dict` or `Any`.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import is_dataclass
from typing import TYPE_CHECKING, Any, Final

from clusterkit.values.classes.subclasses import as_base
from clusterkit.values.rows.containers import ANY, SEQUENCES
from clusterkit.values.rows.leaves import DECIMAL, FLOAT, STR, Constants, Float
from clusterkit.values.rows.objects import Object, RootModel
from clusterkit.values.rows.schema import (
    Mismatch,
    ReadContext,
    Schema,
    Unsupported,
    shown,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.values.rows.schema import Unknown

CLASS: Final = "$class"


class Alias(Schema):
    """Stands for a schema that is not built yet, because the annotation contains itself."""

    target: Schema

    def __init__(self, name: str) -> None:
        self.name = name

    def resolved(self) -> Schema:
        return self.target.resolved()

    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        return self.target.write(value, levels, unknown)

    def read(self, plain: Any, context: ReadContext) -> Any:
        return self.target.read(plain, context)


class Union(Schema):
    """One of several types.

    Args:
        members: The schema of each type.
        schema_of: Returns the schema of a subclass that no annotation names.
    """

    def __init__(self, *members: Schema, schema_of: Callable[[type], Schema]) -> None:
        self._schema_of = schema_of
        self._tagged: _Tagged | None = None
        self.name = " | ".join(member.name for member in members)
        self.types = self.json_types = ()
        self._members = members
        self._constants = Constants("", [])
        self._by_type: dict[type, Schema] = {}
        self._by_json: dict[type, Schema] = {}
        self._others: list[Schema] = []

    def finish(self) -> None:
        if self.json_types:
            return
        members = self.choices()
        for member in members:
            member.finish()
        pairs = [p for m in members if isinstance(m, Constants) for p in m.pairs]
        self._constants = Constants(self.name, pairs)
        others = self._with_tags([m for m in members if not isinstance(m, Constants)])
        if FLOAT in others:
            others.remove(FLOAT)
            others.append(Float(taken=[t for m in others for t in m.json_types]))
        for member in sorted(others, key=lambda member: member is ANY):
            self._add(member)
        self._others = others
        self.json_types = tuple({*self._by_json, *self._constants.json_types})
        if DECIMAL in others:
            self._by_type.setdefault(int, DECIMAL)
        self._by_type = (
            dict.fromkeys(self._constants.types, self._constants) | self._by_type
        )
        self.types = tuple(self._by_type)

    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        member = self._by_type.get(type(value))
        if (tagged := self._tagged) is not None:
            if isinstance(value, tagged.bases):
                return tagged.write(value, levels, unknown)
            if tagged.is_named(value):
                raise Mismatch(f"the key {CLASS!r} would load as a class; rename it")
        member = member or self._by_type.get(type(as_base(value)))
        if member is not None:
            return member.write(value, levels, unknown)
        for member in self._others:  # some take more types than they can list
            with suppress(Mismatch):
                return member.write(value, levels, unknown)
        raise (self._constants if self._constants.has(value) else self).mismatch(value)

    def read(self, plain: Any, context: ReadContext) -> Any:
        if self._constants.has(plain):
            return self._constants.read(plain, context)
        member = self._member(plain)
        if member is None and (base := as_base(plain)) is not plain:
            return self.read(base, context)
        if member is None and isinstance(plain, SEQUENCES):
            member = self._by_json.get(list)
        if member is None and len(self._others) == 1:
            member = self._others[0]
        if member is None:
            raise self.mismatch(plain)
        return member.read(plain, context)

    def choices(self) -> list[Schema]:
        schemas = (s for each in self._members for s in each.resolved().choices())
        return list(dict.fromkeys(schemas))

    def names_class(self, cls: type) -> bool:
        """Return whether it writes `$class` for the instances of a class."""
        return self._tagged is not None and self._tagged.names_class(cls)

    def _member(self, plain: Any) -> Schema | None:
        if self._tagged is not None and self._tagged.is_named(plain):
            return self._tagged
        return self._by_json.get(type(plain)) or self._by_type.get(type(plain))

    def _with_tags(self, members: list[Schema]) -> list[Schema]:
        """Return the members with one schema in place of all classes with fields."""
        classes = [
            m for m in members if isinstance(m, Object) and not isinstance(m, RootModel)
        ]
        if len(classes) < 2 and not any(map(has_tag, classes)):
            return members
        rest = [member for member in members if member not in classes]
        tags = {tag: _tagged_by(classes, tag) for tag in classes[0].schemas}
        tag = max(tags, key=lambda tag: len(tags[tag]), default="")
        if not tags.get(tag):
            raise _ambiguous(classes[0].name, classes[1].name)
        tagged = self._tagged = _Tagged(tag, tags[tag], classes, self._schema_of)
        if all(map(has_tag, classes)) and any(dict in m.json_types for m in rest):
            tagged.json_types = ()
        return [tagged, *rest]

    def _add(self, member: Schema) -> None:
        tables = (self._by_json, member.json_types), (self._by_type, member.types)
        for table, keys in tables:
            for key in keys:
                other = table.setdefault(key, member)
                # `Any` does not conflict with a member that reads a JSON type as that type.
                is_shared = member is ANY and self._by_type.get(key) is other
                if other is not member and not is_shared:
                    raise _ambiguous(other.name, member.name)
        for value, plain in self._constants.pairs:
            with suppress(Mismatch):
                other_value = member.read(plain, ReadContext())
                is_same = type(other_value) is type(value) and other_value == value
                if not is_same and type(plain) in member.json_types:
                    raise _ambiguous(repr(value), member.name)


class _Tagged(Schema):
    """The classes of a union that differ in the value of one field, their tag.

    Args:
        tag: The name of that field.
        members: The classes that have their own value of the tag.
        declared: These, and their subclasses in the union.
        schema_of: Returns the schema of another subclass.

    Attributes:
        bases: The classes whose subclasses it takes.
        json_types: Empty if a `dict` or `Any` reads the objects without `$class`.
    """

    def __init__(
        self,
        tag: str,
        members: list[Object],
        declared: list[Object],
        schema_of: Callable[[type], Schema],
    ) -> None:
        self.name = " | ".join(member.name for member in declared)
        self.types = tuple({cls: 0 for member in declared for cls in member.types})
        self.json_types = (dict,)
        self.bases = tuple(member.types[0] for member in members if has_tag(member))
        self._tag = tag
        self._members = [(_constants_of(member, tag), member) for member in members]
        self._named: dict[str, Schema] = {member.name: member for member in declared}
        self._schema_of = schema_of

    def is_named(self, plain: Any) -> bool:
        """Return whether plain data is an object that names its class."""
        return isinstance(plain, dict) and CLASS in plain and bool(self.bases)

    def names_class(self, cls: type) -> bool:
        """Return whether the instances of a class are written with `$class`."""
        return not (self.json_types and cls in self.bases) and issubclass(
            cls, self.bases
        )

    def write(self, value: Any, levels: int, unknown: Unknown) -> str:
        cls = type(value)
        if not self.names_class(cls):
            return self._member(value).write(value, levels, unknown)
        text = self._subclass(cls.__name__).write(value, levels, unknown)
        return f'{{"{CLASS}":{STR.write(cls.__name__, levels, unknown)},{text[1:]}'

    def read(self, plain: Any, context: ReadContext) -> Any:
        if isinstance(plain, self.bases):
            return plain
        member = self._member(plain)
        if self.is_named(plain):
            plain = {name: item for name, item in plain.items() if name != CLASS}
        return member.read(plain, context)

    def _subclass(self, name: str) -> Schema:
        if name not in self._named:
            classes = list(self.bases)
            for cls in classes:  # the list grows meanwhile
                classes += cls.__subclasses__()
            # `slots=True` and a reload leave an earlier class of the same module behind.
            found = {c.__module__: c for c in classes if c.__name__ == name}
            if len(found) != 1:
                raise Mismatch(
                    f"{len(found)} subclasses of {self.name} are named {shown(name)}; "
                    "import exactly one"
                )
            self._named[name] = self._schema_of(*found.values())
        return self._named[name]

    def _member(self, value: Any) -> Schema:
        if self.is_named(value):
            return self._subclass(str(value[CLASS]))
        if len(self._members) == 1:
            return self._members[0][1]
        is_dict = isinstance(value, dict)
        if not (self._tag in value if is_dict else hasattr(value, self._tag)):
            if is_dict:
                raise Mismatch("this field has no value").inside(f".{self._tag}")
            raise self.mismatch(value)
        tag = value[self._tag] if is_dict else getattr(value, self._tag)
        for constants, member in self._members:
            if constants.has(tag) or constants.has(as_base(tag)):
                return member
        raise Mismatch(f"{shown(tag)} fits none of {self.name}").inside(f".{self._tag}")


def has_tag(schema: Schema) -> bool:
    """Return whether this is a dataclass with a field that can have only one text."""
    if not (isinstance(schema, Object) and is_dataclass(schema.types[0])):
        return False
    return any(
        isinstance(field, Constants) and field.types == (str,) and len(field.pairs) == 1
        for field in schema.schemas.values()
    )


def _tagged_by(classes: list[Object], tag: str) -> list[Object]:
    """Return the classes that this field tells apart; empty if it is no tag."""
    plains = {
        member: {(type(plain), plain) for _, plain in _constants_of(member, tag).pairs}
        for member in classes
    }
    own = {
        member: values
        for member, values in plains.items()
        if not any(
            base.types[0] in member.types[0].__mro__[1:] and has_tag(base)
            for base in classes
            if plains[base] == values
        )
    }
    sets = own.values()
    is_tag = all(sets) and len(set().union(*sets)) == sum(map(len, sets))
    return list(own) if is_tag else []


def _constants_of(member: Object, name: str) -> Constants:
    schema = member.schemas.get(name)
    schema = schema and schema.resolved()
    if isinstance(schema, Constants) and name not in member.optional:
        return schema
    return Constants("", [])


def _ambiguous(one: str, other: str) -> Unsupported:
    return Unsupported(
        f"{one} and {other} look alike in JSON; use classes that have a field with "
        "another Literal each"
    )
