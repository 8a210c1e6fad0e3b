"""Refuses a host's first start on an earlier release's store, if the text of an enum changes.

Up to 0.11.0, a handler got the plain value of a `(str, Enum)`. Now it gets the member, which
prints as `Plan.PRO` instead of `pro`. A program may have made keys or the names of steps of
that text, and nothing in the store shows whether it has.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from itertools import filterfalse
from typing import TYPE_CHECKING, Any, Final

from clusterkit.actors.entity import Entity
from clusterkit.actors.feeds import feeds_of
from clusterkit.actors.server import GenServer
from clusterkit.annotations.evaluation import annotations_in, type_of
from clusterkit.annotations.fields import field_types, fields_of, is_model
from clusterkit.annotations.forms import inherited
from clusterkit.annotations.search import types_in
from clusterkit.durable.roster.roster import running_here
from clusterkit.entities.field_history import MEMBERS
from clusterkit.errors import Rejected, StoreError
from clusterkit.errors.cluster_error import hierarchy
from clusterkit.introspection import annotations_of
from clusterkit.values.classes.annotated_classes import is_ours
from clusterkit.values.classes.members import enums_in, prints_otherwise
from clusterkit.values.classes.registration import is_registered, known_classes

if TYPE_CHECKING:
    from collections.abc import Collection

    from clusterkit.entities.host import EntityHost
    from clusterkit.store.engine import Transaction

_STATES: Final = """
select substr(value, 1, 11) from ck_state where kind = :kind order by key limit 100"""
_HISTORIES: Final = (
    "select key, value from ck_state where kind = '_fields' and key > ''"
)
_HOSTS: Final = "select key from ck_state where kind = '_host'"


async def check_upgrade(host: EntityHost) -> None:
    """Run `refuse_new_texts` if this host is the first of its release on the store."""
    kinds = [name for name, kind in host.kinds.items() if kind.is_durable]
    if (await host.store.database().request(partial(is_upgrade, kinds), "read"))[0]:
        refuse_new_texts()


def is_upgrade(kinds: Collection[str], transaction: Transaction) -> bool:
    """Return whether an earlier release was the last to host one of these durable kinds."""
    # The histories come last, since a host of this release writes its entry before all else.
    used = {kind for kind in kinds if _has_durable_rows(kind, transaction)}
    hosts = {key for (key,) in transaction.execute(_HOSTS)}
    histories: dict[str, bytes] = dict(transaction.execute(_HISTORIES))
    upgraded = {k for k, h in histories.items() if f'"{MEMBERS}"'.encode() in h}
    # A kind of jobs may have left no row, but the roster keeps one for ever.
    # After an outage at its start, this host may have made that row itself.
    if hosts and hosts.isdisjoint(running_here) and not upgraded:
        return True
    return any(k in used or k in histories for k in kinds if k not in upgraded)


def _has_durable_rows(kind: str, transaction: Transaction) -> bool:
    """Return whether a kind has states or only tombstones, and not just values of `dump`."""
    starts = {start for (start,) in transaction.execute(_STATES, kind=kind)}
    return b'{"version":' in starts or starts == {None}


def refuse_new_texts() -> None:
    """Raise `StoreError` if an annotation now gives members that print unlike their values."""
    hints = _hints()
    for hint in hints.copy():  # `types_in` follows no import for type checkers
        hints += enums_in(hint).difference(types_in([hint]))
    for model in filter(is_model, [*types_in(hints)]):
        with suppress(Exception):  # an annotation is any object
            hints += filter(_had_plain_values, field_types(model).values())
    found = {c for c in types_in(hints, in_models=False) if prints_otherwise(c)}
    if names := ", ".join(sorted(f"{c.__module__}.{c.__qualname__}" for c in found)):
        raise StoreError(
            f"this program got plain values for {names} from an earlier release of "
            "clusterkit. It would now get members, which print differently, so keys and "
            "the names of steps could change; decorate each such enum with "
            "@register(plain=True) for this upgrade"
        )


def _had_plain_values(field: Any) -> bool:
    """Return whether a model's field has a dict or another class. The rest had members."""
    return any(
        issubclass(cls, Mapping) or (fields_of(cls) and not is_model(cls))
        for cls in types_in([field], in_models=False)
    )


def _annotations_in(actor: type, name: str, function: Any) -> list[Any]:
    return [inherited(each, name, actor) for each in annotations_in(function)]


def _hints() -> list[Any]:
    """Return the annotations of all imported actors and rejections, since any may make a key."""
    hints: list[Any] = [*filter(is_registered, known_classes().values())]
    base: Any = GenServer
    for actor in filterfalse(is_ours, hierarchy(base)):
        for name, method in (actor._clusterkit_handlers | feeds_of(actor)).items():  # noqa: SLF001
            hints += _annotations_in(actor, name, method.function)
        for name, task in actor._clusterkit_tasks.items():  # noqa: SLF001
            # The last annotation is that of the result, which was a member already.
            if task.durable:
                hints += _annotations_in(actor, name, task.function)[:-1]
        if issubclass(actor, Entity):
            hints += _annotations_in(actor, "load", actor.load)
            hints += _annotations_in(actor, "merge", actor.merge)
    for error in filterfalse(is_ours, hierarchy(Rejected)):
        for base in filterfalse(is_ours, error.__mro__):
            hints += [type_of(each, base) for each in annotations_of(base).values()]
        hints += annotations_in(error.__init__)
    return hints
