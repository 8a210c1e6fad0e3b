"""Finds the values of an enum that would load as another member after a change of the enum.

A row has only a member's value, and `auto()` numbers the members by their position. A host
compares its enums with a record in the store, and `entity check` also with the running release.
"""

from __future__ import annotations

import json
from enum import Flag
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from clusterkit.values.rows.leaves import plain_constant

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from enum import Enum

Owners: TypeAlias = dict[str, list[str]]
"""For the text of each value, the members as which it has loaded. An alias is no such member."""


class PassedValue(NamedTuple):
    """A value that belonged to `member`, and now loads as `heir`.

    Attributes:
        may_be_rename: Whether the member is gone and the heir is new. A member that replaces
            the last one of `auto()` looks the same.
    """

    value: str
    member: str
    heir: str
    may_be_rename: bool


def passed_values(before: Owners, members: Mapping[str, str]) -> Iterator[PassedValue]:
    """Yield each value that none of its earlier owners has now, and another member has.

    Args:
        before: The owners so far.
        members: The text of the value for each name of the enum, in the order of definition.
    """
    known = {name for names in before.values() for name in names}
    for value, (heir,) in owners_in(members).items():
        owners = before.get(value, [])
        if owners and all(members.get(name) != value for name in owners):
            member = owners[-1]
            is_new = member not in members and heir not in known
            yield PassedValue(value, member, heir, may_be_rename=is_new)


def owners_in(members: Mapping[str, str]) -> Owners:
    """Return the owner of each value. Its first name is the member, and the rest are aliases."""
    owners: Owners = {}
    for name, value in members.items():
        owners.setdefault(value, [name])
    return owners


def stored_members(cls: type[Enum]) -> dict[str, str]:
    """Return the JSON text that a row has for each name of an enum.

    A combination of flags is left out, since its meaning is that of its bits.
    """
    members = cls.__members__.items()
    if issubclass(cls, Flag):
        bits = {*cls}
        return {name: json.dumps(flag.value) for name, flag in members if flag in bits}
    return {name: json.dumps(plain_constant(member)) for name, member in members}
