"""Notices a list, dict or set in a class body that the class's actors change.

Python shares such a container among all instances, so one entity sees another's data. But a
constant table looks the same. So the warning comes only when a new actor finds that a
container has another size than when the first actor started.
"""

from __future__ import annotations

import logging
from collections import Counter, defaultdict, deque
from typing import TYPE_CHECKING, Final

from clusterkit.introspection import annotations_of
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Sized

logger = logging.getLogger("clusterkit.actors")

_MUTABLE: Final = list, dict, set, deque, defaultdict, Counter


class SharedContainers:
    """The containers that the instances of one actor class share.

    Attributes:
        watched: The containers that have not changed so far, by their attribute.
    """

    def __init__(self, cls: type) -> None:
        members = {
            n: v for base in reversed(cls.__mro__) for n, v in vars(base).items()
        }
        self.watched: dict[str, Sized] = {
            name: value
            for name, value in members.items()
            if type(value) in _MUTABLE and not name.startswith(("__", "_clusterkit"))
        }
        self._cls = cls
        self._first_sizes: dict[str, int] = {}

    def warn_of_changes(self) -> None:
        """Log each container whose size has changed, once. A `ClassVar` is shared on purpose."""
        # Nodes in other threads may start actors of the same class.
        for name, value in self.watched.copy().items():
            if self._first_sizes.setdefault(name, size := len(value)) == size:
                continue
            if self.watched.pop(name, None) is value and not self._is_class_var(name):
                log(
                    logger,
                    logging.WARNING,
                    "class_attribute_shared",
                    attribute=f"{self._cls.__qualname__}.{name}",
                    remedy="create it in __init__; to share it, annotate it as ClassVar",
                )

    def _is_class_var(self, name: str) -> bool:
        hints = (
            annotations_of(c, as_written=True).get(name) for c in self._cls.__mro__
        )
        return any("ClassVar" in str(hint) for hint in hints)
