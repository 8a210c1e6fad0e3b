"""`InstanceCopies`: the copies of some instances of one class, and what they held before the try."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from clusterkit.sagas.steps.instance_layout import Columns, InstanceLayout


class InstanceCopies:
    """The copies are shallow until `fill` has run.

    Attributes:
        instances: The copies, in the order of their originals.
    """

    def __init__(self, layout: InstanceLayout, originals: list[Any]) -> None:
        self._layout = layout
        self.instances, self._dicts = layout.shallow_copies(originals)
        self._slots: Columns = {}
        for slot in layout.slots:
            self._slots[slot] = column = layout.slot_column(originals, slot)
            layout.set_slot(self.instances, slot, column)

    def fill(self, copy: Callable[[list[Any]], list[Any]]) -> None:
        """Replace the values of each attribute by what `copy` returns, and remember them."""
        dicts = self._dicts
        for name, old in self._layout.columns(dicts).items():
            if (new := copy(old)) is not old:
                for contents, value in zip(dicts, new, strict=True):
                    if value is not None:  # otherwise the attribute may be missing
                        contents[name] = value
        self._dicts = [*map(dict.copy, dicts)]
        for slot, old in self._slots.items():
            if (new := copy(old)) is not old:
                self._layout.set_slot(self.instances, slot, new)
                self._slots[slot] = new

    def attributes(self) -> Iterator[tuple[object, str, object]]:
        """Yield each instance with the name and the former value of each of its attributes."""
        for instance, contents in zip(self.instances, self._dicts, strict=False):
            for name, value in contents.items():
                yield instance, name, value
        for slot, column in self._slots.items():
            for instance, value in zip(self.instances, column, strict=True):
                yield instance, slot, value

    def changes(self) -> Iterator[tuple[object, str]]:
        """Yield each instance that has changed, with the name of the attribute."""
        layout, instances = self._layout, self.instances
        if differ(dicts := layout.dicts(instances), self._dicts):
            for instance, now, before in zip(
                instances, dicts, self._dicts, strict=True
            ):
                for name in now | before if differ(now, before) else ():
                    is_other = differ([now.get(name)], [before.get(name)])
                    if is_other and not layout.is_cached(name):
                        yield instance, name
        for slot, column in self._slots.items():
            if differ(values := layout.slot_column(instances, slot), column):
                for instance, value, old in zip(instances, values, column, strict=True):
                    if differ([value], [old]):
                        yield instance, slot


def differ(one: object, other: object) -> bool:
    """Compare two containers. Python skips the items that are the same object."""
    try:
        return one != other
    except Exception:  # noqa: BLE001 - a replaced item may be an array, which has no truth
        return True
