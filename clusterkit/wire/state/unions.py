"""The forms of unions and aliases.

A row does not name types, so the members of a union must differ in JSON: by their kind
of plain data, or as classes with a `Literal` field that has other values in each.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any

from clusterkit.wire.state.containers import SEQUENCES
from clusterkit.wire.state.form import Form, Misfit, Reading, Unsupported, shown
from clusterkit.wire.state.leaves import DECIMAL, FLOAT, Constants, Float
from clusterkit.wire.state.objects import Object, RootModel

if TYPE_CHECKING:
    from clusterkit.wire.state.form import Unknown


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
    """One of several types."""

    def __init__(self, *members: Form) -> None:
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
        others = _with_tags([m for m in members if not isinstance(m, Constants)])
        if FLOAT in others:
            others.remove(FLOAT)
            others.append(Float(taken=[k for member in others for k in member.kinds]))
        for member in others:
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
        if member is not None:
            return member.write(value, room, unknown)
        for member in self._others:  # some take more types than they can list
            with suppress(Misfit):
                return member.write(value, room, unknown)
        raise self.misfit(value)

    def read(self, plain: Any, reading: Reading) -> Any:
        if self._constants.has(plain):
            return self._constants.read(plain, reading)
        member = self._by_kind.get(type(plain)) or self._by_type.get(type(plain))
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

    def _add(self, member: Form) -> None:
        for table, keys in (self._by_kind, member.kinds), (self._by_type, member.types):
            for key in keys:
                if (other := table.setdefault(key, member)) is not member:
                    raise _look_alike(other.name, member.name)
        for value, plain in self._constants.pairs:
            with suppress(Misfit):
                other_value = member.read(plain, Reading())
                is_same = type(other_value) is type(value) and other_value == value
                if not is_same and type(plain) in member.kinds:
                    raise _look_alike(repr(value), member.name)


class _Tagged(Form):
    """Classes that the value of one field tells apart."""

    def __init__(self, tag: str, members: list[Object]) -> None:
        self.name = " | ".join(member.name for member in members)
        self.types = tuple({cls: 0 for member in members for cls in member.types})
        self.kinds = (dict,)
        self._tag = tag
        self._members = [(_constants_of(member, tag), member) for member in members]

    def write(self, value: Any, room: int, unknown: Unknown) -> str:
        return self._member(value).write(value, room, unknown)

    def read(self, plain: Any, reading: Reading) -> Any:
        return self._member(plain).read(plain, reading)

    def _member(self, value: Any) -> Object:
        is_dict = isinstance(value, dict)
        if not (self._tag in value if is_dict else hasattr(value, self._tag)):
            if is_dict:
                raise Misfit("this field has no value").inside(f".{self._tag}")
            raise self.misfit(value)
        tag = value[self._tag] if is_dict else getattr(value, self._tag)
        for constants, member in self._members:
            if constants.has(tag):
                return member
        raise Misfit(f"{shown(tag)} fits none of {self.name}").inside(f".{self._tag}")


def _with_tags(members: list[Form]) -> list[Form]:
    """Return the members with one form in place of all classes with fields."""
    classes = [
        m for m in members if isinstance(m, Object) and not isinstance(m, RootModel)
    ]
    if len(classes) < 2:
        return members
    for tag in classes[0].forms:
        plains = [
            {(type(plain), plain) for _, plain in _constants_of(member, tag).pairs}
            for member in classes
        ]
        if all(plains) and len(set().union(*plains)) == sum(map(len, plains)):
            return [_Tagged(tag, classes), *(m for m in members if m not in classes)]
    raise _look_alike(classes[0].name, classes[1].name)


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
