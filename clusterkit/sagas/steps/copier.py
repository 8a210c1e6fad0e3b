"""`ArgumentCopier`: copies the containers and instances in the arguments of one try.

A step may get thousands of instances. So the copier never takes them one by one. It takes all
values of one class at once, and then each of their fields as a column. That leaves most loops to
builtins.
"""

from __future__ import annotations

from collections import deque
from itertools import chain, filterfalse, islice
from operator import is_
from typing import TYPE_CHECKING, Any, Final

from clusterkit.annotations.fields import is_named_tuple
from clusterkit.introspection import pause_collector, resume_collector
from clusterkit.sagas.steps.frozen_values import FrozenValues, by_class, is_tuple_like
from clusterkit.sagas.steps.instance_copies import InstanceCopies
from clusterkit.sagas.steps.instance_layout import InstanceLayout, layout_of
from clusterkit.values.mutable import CONTAINERS, IMMUTABLE, are_immutable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

_FEW: Final = 4
"""Up to this many values, it does not pay to group them by their classes."""

MANY_VALUES: Final = 100
"""From this many values on, the copier pauses the garbage collector. Thousands of new objects would
start it again and again, and reach its oldest generation. That takes longer than the copying."""


class ArgumentCopier:
    """Makes shallow copies first, and fills them in `finish`. So cycles need no recursion.

    A container is *guarded* if the try must not change it, as in an instance. A step may use up a
    list that it gets, even if an instance has the same list. So that list gets two copies.

    Args:
        without_constants: Returns those of some instances of one class that are no constants.

    Attributes:
        instances: The copies of instances, in groups of one class.
        guarded: The guarded copies of containers, likewise.
    """

    def __init__(self, without_constants: Callable[[list[Any]], list[Any]]) -> None:
        self.instances: list[InstanceCopies] = []
        self.guarded: list[list[Any]] = []
        self._without_constants = without_constants
        self._frozen = FrozenValues()
        self._guarded_copies, self._free_copies = _Known(), _Known()
        self._unfilled: deque[InstanceCopies | tuple[list[Any], bool]] = deque()
        self._new_keys: list[tuple[list[Any], list[Any]]] = []
        self._has_paused = False

    def copy(self, values: list[Any], *, is_guarded: bool = True) -> list[Any]:
        """Return a copy for each value that needs one; the same list if none does."""
        if len(values) <= _FEW:
            result = values
            for index, value in enumerate(values):
                if (cls := type(value)) not in IMMUTABLE:
                    [new] = self._copy_group(cls, [value], is_guarded=is_guarded)
                    if new is not value:
                        result = [*result]
                        result[index] = new
            return result
        if not (groups := by_class(values)):
            return values
        if len(values) >= MANY_VALUES and not self._has_paused:
            self._has_paused = pause_collector()
        if len(groups) == 1:
            return self._copy_group(*groups.popitem(), is_guarded=is_guarded)
        copies = {}
        for cls, group in groups.items():
            copies[cls] = self._copy_group(cls, group, is_guarded=is_guarded)
        if all(map(is_, copies.values(), groups.values())):
            return values
        return _merged(values, copies)

    def close(self) -> None:
        """Resume the garbage collector, if this has paused it."""
        if self._has_paused:
            resume_collector()

    def copy_bound(self, value: Any) -> Any:
        """Copy a named tuple, or an argument of a partial, only if there is an instance in it."""
        for part in within(value, lambda _: ()):
            if layout_of(type(part)) and self._frozen.is_changeable(part):
                return self.copy([value], is_guarded=True)[0]
        return value

    def finish(self) -> None:
        """Replace the contents of all copies by copies."""
        self._fill()
        # A key comes last, since its hash may depend on its contents.
        for containers, keys in self._new_keys:
            _replace_keys(containers, iter(keys))

    def _fill(self) -> None:
        while self._unfilled:
            if isinstance(group := self._unfilled.popleft(), InstanceCopies):
                group.fill(self.copy)
            else:
                self._fill_containers(group[0], is_guarded=group[1])

    def _copy_group(
        self, cls: Any, values: list[Any], *, is_guarded: bool
    ) -> list[Any]:
        known = self._guarded_copies if is_guarded else self._free_copies
        if cls in CONTAINERS and (is_guarded or cls is not bytearray):
            return known.once(values, self._copy_containers, is_guarded)
        if layout := layout_of(cls):
            return self._copy_instances(layout, values)
        if not is_tuple_like(cls) or are_immutable(chain.from_iterable(values)):
            return values
        if is_named_tuple(cls) and not is_guarded:
            classes = {*map(type, chain.from_iterable(values))}
            has_parts = any(_holds_items(each) or layout_of(each) for each in classes)
            return [*map(self.copy_bound, values)] if has_parts else values
        return known.once(values, self._copy_tuples, is_guarded)

    def _copy_instances(
        self, layout: InstanceLayout, instances: list[Any]
    ) -> list[Any]:
        chosen = instances
        if layout.is_frozen:
            chosen = self._frozen.changeable(layout.cls, chosen)
        if chosen and layout.keeps_constants:
            chosen = self._without_constants(chosen)
        if not chosen:
            return instances
        copies = self._guarded_copies.once(chosen, self._new_instances, layout)
        if len(chosen) == len(instances):
            return copies
        by_id = dict(zip(map(id, chosen), copies, strict=True))
        return [*map(by_id.get, map(id, instances), instances)]

    def _new_instances(self, instances: list[Any], layout: InstanceLayout) -> list[Any]:
        self.instances.append(group := InstanceCopies(layout, instances))
        self._unfilled.append(group)
        return group.instances

    def _copy_containers(self, values: list[Any], is_guarded: bool) -> list[Any]:  # noqa: FBT001 - for `once`
        copies = [*map(type(values[0]).copy, values)]
        self._unfilled.append((copies, is_guarded))
        if is_guarded:
            self.guarded.append(copies)
        return copies

    def _copy_tuples(self, values: list[Any], is_guarded: bool) -> list[Any]:  # noqa: FBT001 - for `once`
        old = [*chain.from_iterable(values)]
        if (new := self.copy(old, is_guarded=is_guarded)) is old:
            return values
        cls, items = type(values[0]), iter(new)
        if cls is frozenset:
            self._fill()  # the hash of an item may depend on its contents
        build: Any = frozenset.__new__ if cls is frozenset else tuple.__new__
        return [build(cls, islice(items, len(value))) for value in values]

    def _fill_containers(self, copies: list[Any], *, is_guarded: bool) -> None:
        cls: Any = type(copies[0])
        if cls is bytearray:
            return
        if cls is set or issubclass(cls, dict):
            old = [*chain.from_iterable(copies)]
            if (new := self.copy(old, is_guarded=is_guarded)) is not old:
                self._new_keys.append((copies, new))
        if cls is set:
            return
        contents = map(cls.values, copies) if issubclass(cls, dict) else copies
        old = [*chain.from_iterable(contents)]
        if (new := self.copy(old, is_guarded=is_guarded)) is not old:
            _replace_items(copies, iter(new))


class _Known:
    """Gives each object one copy. Objects seldom occur twice, so until then a set is enough."""

    def __init__(self) -> None:
        self._seen: set[int] = set()
        self._by_id: dict[int, Any] = {}
        # Originals with their copies. This also keeps the originals' `id`s in use.
        self._groups: list[tuple[list[Any], list[Any]]] = []
        self._indexed = 0

    def once(
        self,
        values: list[Any],
        make: Callable[[list[Any], Any], list[Any]],
        how: object,
    ) -> list[Any]:
        """Return the copy of each value. `make` gets those without one, each once, and `how`."""
        expected = len(self._seen) + len(values)
        self._seen.update(map(id, values))
        if len(self._seen) == expected:
            self._groups.append((values, copies := make(values, how)))
            return copies
        known = self._index()
        by_id = dict(zip(map(id, values), values, strict=True))
        if new := [*map(by_id.get, filterfalse(known.__contains__, by_id))]:
            self._groups.append((new, make(new, how)))
        return [*map(self._index().get, map(id, values))]

    def _index(self) -> dict[int, Any]:
        for originals, copies in self._groups[self._indexed :]:
            self._by_id.update(zip(map(id, originals), copies, strict=True))
        self._indexed = len(self._groups)
        return self._by_id


def _merged(values: list[Any], copies: dict[Any, list[Any]]) -> list[Any]:
    """Return the copies of each class in the order of the values."""
    remaining = {cls: iter(group) for cls, group in copies.items()}
    return [next(remaining[type(value)]) for value in values]


def _replace_items(containers: list[Any], items: Iterator[Any]) -> None:
    """Give lists or deques the next items, or dicts the next values."""
    for container in containers:
        if isinstance(container, dict):
            for key in [*container]:
                container[key] = next(items)
        else:
            size = len(container)
            container.clear()
            container.extend(islice(items, size))


def _replace_keys(containers: list[Any], keys: Iterator[Any]) -> None:
    """Give dicts or sets the next keys. An instance may compare by its identity."""
    for container in containers:
        contents: Any = [*islice(keys, len(container))]
        if isinstance(container, dict):
            contents = dict(zip(contents, container.values(), strict=True))
        container.clear()
        container.update(contents)


def _holds_items(cls: Any) -> bool:
    return cls in CONTAINERS or cls is frozenset or issubclass(cls, tuple)


def items_of(value: Any) -> Sequence[Any]:
    """Return the items of a container, with the keys of a dict; none for any other value."""
    if not _holds_items(type(value)):
        return ()
    return [*value, *value.values()] if isinstance(value, dict) else [*value]


def within(root: object, fields: Callable[[Any], Sequence[str]]) -> Iterator[object]:
    """Yield a value, and what its containers and the `fields` of each class hold, at any depth."""
    waiting: list[Any] = [root]
    seen = set()
    for value in waiting:
        if type(value) not in IMMUTABLE and id(value) not in seen:
            seen.add(id(value))
            yield value
            waiting += items_of(value)
            waiting += [getattr(value, name, None) for name in fields(type(value))]
