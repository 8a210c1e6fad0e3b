"""The forms of unions and aliases.

A row does not name types, so the members of a union must differ in JSON: by their kind
of plain data, or as classes with a `Literal` field that has other values in each.

The object of a tagged dataclass names its class in `$class` if it is of a subclass, or if
the union also has a `dict` or `Any`.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import is_dataclass
from typing import TYPE_CHECKING, Any, Final

from clusterkit.wire.state.containers import ANY, SEQUENCES
from clusterkit.wire.state.form import Form, Misfit, Reading, Unsupported, shown
from clusterkit.wire.state.leaves import DECIMAL, FLOAT, STR, Constants, Float
from clusterkit.wire.state.objects import Object, RootModel
from clusterkit.wire.subclasses import as_base

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.wire.state.form import Unknown

CLASS: Final = "$class"


class Alias(Form):
    """Stands for a form that is not built yet, because the annotation contains itself."""

    target: Form

    def __init__(self, name: str) -> None:
        self.name = name

    def resolved(self) -> Form:
        return self.target.resolved()

    def write(self, value: Any, room: int, unknown: Unknown) -> str:
        return self.target.write(value, room, unknown)

    def read(self, plain: Any, reading: Reading) -> Any:
        return self.target.read(plain, reading)


class Union(Form):
    """One of several types.

    Args:
        members: Their forms.
        form_of: Returns the form of a subclass that no annotation names.
    """

    def __init__(self, *members: Form, form_of: Callable[[type], Form]) -> None:
        self._form_of = form_of
        self._tagged: _Tagged | None = None
        self.name = " | ".join(member.name for member in members)
        self.types = self.kinds = ()
        self._members = members
        self._constants = Constants("", [])
        self._by_type: dict[type, Form] = {}
        self._by_kind: dict[type, Form] = {}
        self._others: list[Form] = []

    def finish(self) -> None:
        if self.kinds:
            return
        members = self.choices()
        for member in members:
            member.finish()
        pairs = [p for m in members if isinstance(m, Constants) for p in m.pairs]
        self._constants = Constants(self.name, pairs)
        others = self._with_tags([m for m in members if not isinstance(m, Constants)])
        if FLOAT in others:
            others.remove(FLOAT)
            others.append(Float(taken=[k for member in others for k in member.kinds]))
        for member in sorted(others, key=lambda member: member is ANY):
            self._add(member)
        self._others = others
        self.kinds = tuple({*self._by_kind, *self._constants.kinds})
        if DECIMAL in others:
            self._by_type.setdefault(int, DECIMAL)
        self._by_type = (
            dict.fromkeys(self._constants.types, self._constants) | self._by_type
        )
        self.types = tuple(self._by_type)

    def write(self, value: Any, room: int, unknown: Unknown) -> str:
        member = self._by_type.get(type(value))
        if (tagged := self._tagged) is not None:
            if isinstance(value, tagged.bases):
                return tagged.write(value, room, unknown)
            if tagged.is_named(value):
                raise Misfit(f"the key {CLASS!r} would load as a class; rename it")
        member = member or self._by_type.get(type(as_base(value)))
        if member is not None:
            return member.write(value, room, unknown)
        for member in self._others:  # some take more types than they can list
            with suppress(Misfit):
                return member.write(value, room, unknown)
        raise self.misfit(value)

    def read(self, plain: Any, reading: Reading) -> Any:
        if self._constants.has(plain):
            return self._constants.read(plain, reading)
        member = self._member(plain)
        if member is None and (base := as_base(plain)) is not plain:
            return self.read(base, reading)
        if member is None and isinstance(plain, SEQUENCES):
            member = self._by_kind.get(list)
        if member is None and len(self._others) == 1:
            member = self._others[0]
        if member is None:
            raise self.misfit(plain)
        return member.read(plain, reading)

    def choices(self) -> list[Form]:
        forms = (form for each in self._members for form in each.resolved().choices())
        return list(dict.fromkeys(forms))

    def _member(self, plain: Any) -> Form | None:
        if self._tagged is not None and self._tagged.is_named(plain):
            return self._tagged
        return self._by_kind.get(type(plain)) or self._by_type.get(type(plain))

    def _with_tags(self, members: list[Form]) -> list[Form]:
        """Return the members with one form in place of all classes with fields."""
        classes = [
            m for m in members if isinstance(m, Object) and not isinstance(m, RootModel)
        ]
        if len(classes) < 2 and not any(map(has_tag, classes)):
            return members
        rest = [member for member in members if member not in classes]
        tags = {tag: _told_apart(classes, tag) for tag in classes[0].forms}
        tag = max(tags, key=lambda tag: len(tags[tag]), default="")
        if not tags.get(tag):
            raise _look_alike(classes[0].name, classes[1].name)
        tagged = self._tagged = _Tagged(tag, tags[tag], classes, self._form_of)
        if all(map(has_tag, classes)) and any(dict in m.kinds for m in rest):
            tagged.kinds = ()
        return [tagged, *rest]

    def _add(self, member: Form) -> None:
        for table, keys in (self._by_kind, member.kinds), (self._by_type, member.types):
            for key in keys:
                other = table.setdefault(key, member)
                # `Any` leaves a type of JSON to a member that reads it as that type.
                is_left = member is ANY and self._by_type.get(key) is other
                if other is not member and not is_left:
                    raise _look_alike(other.name, member.name)
        for value, plain in self._constants.pairs:
            with suppress(Misfit):
                other_value = member.read(plain, Reading())
                is_same = type(other_value) is type(value) and other_value == value
                if not is_same and type(plain) in member.kinds:
                    raise _look_alike(repr(value), member.name)


class _Tagged(Form):
    """Classes that the value of one field tells apart.

    Args:
        tag: The field.
        members: The classes that have values of their own in it.
        declared: These, and their subclasses in the union.
        form_of: Returns the form of another subclass.

    Attributes:
        bases: The classes whose subclasses it takes.
        kinds: Empty if a `dict` or `Any` reads the objects without `$class`.
    """

    def __init__(
        self,
        tag: str,
        members: list[Object],
        declared: list[Object],
        form_of: Callable[[type], Form],
    ) -> None:
        self.name = " | ".join(member.name for member in declared)
        self.types = tuple({cls: 0 for member in declared for cls in member.types})
        self.kinds = (dict,)
        self.bases = tuple(member.types[0] for member in members if has_tag(member))
        self._tag = tag
        self._members = [(_constants_of(member, tag), member) for member in members]
        self._named: dict[str, Form] = {member.name: member for member in declared}
        self._form_of = form_of

    def is_named(self, plain: Any) -> bool:
        """Return whether plain data is an object that names its class."""
        return isinstance(plain, dict) and CLASS in plain and bool(self.bases)

    def write(self, value: Any, room: int, unknown: Unknown) -> str:
        cls = type(value)
        if not isinstance(value, self.bases) or (self.kinds and cls in self.bases):
            return self._member(value).write(value, room, unknown)
        text = self._subclass(cls.__name__).write(value, room, unknown)
        return f'{{"{CLASS}":{STR.write(cls.__name__, room, unknown)},{text[1:]}'

    def read(self, plain: Any, reading: Reading) -> Any:
        if isinstance(plain, self.bases):
            return plain
        member = self._member(plain)
        if self.is_named(plain):
            plain = {name: item for name, item in plain.items() if name != CLASS}
        return member.read(plain, reading)

    def _subclass(self, name: str) -> Form:
        if name not in self._named:
            classes = list(self.bases)
            for cls in classes:  # the list grows meanwhile
                classes += cls.__subclasses__()
            # `slots=True` and a reload leave an earlier class of the same module behind.
            found = {c.__module__: c for c in classes if c.__name__ == name}
            if len(found) != 1:
                raise Misfit(
                    f"{len(found)} subclasses of {self.name} are named {shown(name)}; "
                    "import exactly one"
                )
            self._named[name] = self._form_of(*found.values())
        return self._named[name]

    def _member(self, value: Any) -> Form:
        if self.is_named(value):
            return self._subclass(str(value[CLASS]))
        if len(self._members) == 1:
            return self._members[0][1]
        is_dict = isinstance(value, dict)
        if not (self._tag in value if is_dict else hasattr(value, self._tag)):
            if is_dict:
                raise Misfit("this field has no value").inside(f".{self._tag}")
            raise self.misfit(value)
        tag = as_base(value[self._tag] if is_dict else getattr(value, self._tag))
        for constants, member in self._members:
            if constants.has(tag):
                return member
        raise Misfit(f"{shown(tag)} fits none of {self.name}").inside(f".{self._tag}")


def has_tag(form: Form) -> bool:
    """Return whether this is a dataclass with a field that can have only one text."""
    if not (isinstance(form, Object) and is_dataclass(form.types[0])):
        return False
    return any(
        isinstance(field, Constants) and field.types == (str,) and len(field.pairs) == 1
        for field in form.forms.values()
    )


def _told_apart(classes: list[Object], tag: str) -> list[Object]:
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
    form = member.forms.get(name)
    form = form and form.resolved()
    if isinstance(form, Constants) and name not in member.optional:
        return form
    return Constants("", [])


def _look_alike(one: str, other: str) -> Unsupported:
    return Unsupported(
        f"{one} and {other} look alike in JSON; use classes that have a field with "
        "another Literal each"
    )
