"""What a viewer has chosen to see: the query of the page's address."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from clusterkit.errors import ConfigError
from clusterkit.frozen import frozen
from clusterkit.inspection.cursor import MAX_CURSOR
from clusterkit.names import check_name

if TYPE_CHECKING:
    from collections.abc import Mapping

MAX_TEXT: Final = 256
"""Longest value of a choice, in characters."""

SORTS: Final = ("rate", "mailbox", "handler_time", "busy", "restarts")
"""The attributes of an actor that its table can be sorted by."""

_NUMBERS: Final = ("after_id", "task", "first", "last")


@frozen(kw_only=True)
class Choices:
    """The choices of one viewer.

    Attributes:
        key: A key to find on the ring, or to show on the page of a kind.
        kind: The kind of entities that the key belongs to.
        node: Only this node's actors, links and events are shown.
        filter: Only rows with this text are shown.
        sort: One of `SORTS`.
        entities: The kind whose page is shown in place of the cluster.
        prefix: That page lists the keys that begin with this.
        where: It lists the keys that this query of an index finds instead.
        after: It lists those after this key or cursor.
        group: A group of that kind's tasks to list, after the task `after_id` of `after`.
        task: The id of a task of `key`, to draw its steps from `first` to `last`.
        parent: If given, `task` belongs to this entity, and the child of its `step` is drawn.
    """

    key: str = ""
    kind: str = ""
    node: str = ""
    filter: str = ""
    sort: str = SORTS[0]
    entities: str = ""
    prefix: str = ""
    where: str = ""
    after: str = ""
    group: str = ""
    after_id: str = ""
    task: str = ""
    first: str = ""
    last: str = ""
    parent: str = ""
    step: str = ""

    @classmethod
    def of(cls, query: Mapping[str, str]) -> Choices:
        """Return the choices in a query.

        Raises:
            ValueError: A value is too long or invalid, or lacks the one that it belongs to.
        """
        given = {name: query[name] for name in cls.__annotations__ if query.get(name)}
        for name, value in given.items():
            most = MAX_CURSOR if name == "after" else MAX_TEXT
            if len(value) > most:
                raise ValueError(f"{name} has more than {most} characters")
            if name in _NUMBERS and not re.fullmatch("[0-9]{1,18}", value):
                raise ValueError(f"{name} must be a number of at most 18 digits")
        choices = cls(**given)
        if (choices.group or choices.task) and not choices.entities:
            raise ValueError("group and task need a kind in entities")
        if choices.sort not in SORTS:
            raise ValueError(f"sort must be one of {', '.join(SORTS)}")
        if choices.entities:
            try:
                check_name(choices.entities, "kind")
            except ConfigError as error:
                raise ValueError(str(error)) from None
        return choices

    @property
    def key_prefix(self) -> str:
        """`prefix` without a leading `kind/`, so that one can paste the name of an entity.

        It is empty beside a query, which replaces the search by key.
        """
        return "" if self.where else self.prefix.removeprefix(f"{self.entities}/")

    @property
    def ring_key(self) -> str:
        """`key` without a leading `kind/`, likewise."""
        return self.key.removeprefix(f"{self.kind}/") if self.kind else self.key

    @property
    def entity(self) -> str:
        """The key that the page of a kind shows: the chosen one, or else the typed one."""
        return self.key or self.key_prefix

    def includes(self, actor: str) -> bool:
        """Return whether the page lists an actor; that of a kind has only its own."""
        return not self.entities or actor.startswith(f"{self.entities}/")

    def matches(self, *texts: str) -> bool:
        """Return whether a row with these texts has every word of the filter."""
        if not self.filter:
            return True
        row = " ".join(texts).casefold()
        return all(word in row for word in self.filter.casefold().split())
