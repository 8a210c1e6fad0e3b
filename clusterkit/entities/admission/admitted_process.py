"""`AdmittedProcess`: finds the lane of each message of an entity, and asks for its admission."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Literal

from clusterkit.actors.entity import REMIND
from clusterkit.entities.entity_process import EntityProcess
from clusterkit.runtime.process.mailbox import CALLBACK, INFO
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from clusterkit.entities.admission.lane import Lane
    from clusterkit.runtime.process.loop import Ticket
    from clusterkit.runtime.process.mailbox import Item

MERGE: Final = object()
"""The internal message that makes a running entity merge the values from other hosts."""


class AdmittedProcess(EntityProcess):
    """The base of `Activation` that admits its messages."""

    __slots__ = ()

    def admit(self, item: Item, now: float) -> Ticket | Literal[False] | None:
        """Admit the next message of a time slice, as `Loop.admit` says."""
        try:
            lane = self.kind.lanes[item[0][2]]
        except LookupError:  # the first message with its event, or one without
            return self.admit_any(item[0])
        if lane.left and now < self.host.admission.held_after:
            return lane.ticket()  # a shortcut for `Admission.take` on a calm host
        return self.admit_any(item[0])

    def admit_any(self, record: list[Any]) -> Ticket | Literal[False] | None:
        """Admit a message of any kind, as `Loop.admit` says."""
        if self.draining or (lane := self._lane_of_queued(record)) is None:
            return None
        return self.host.admission.take(lane) or False

    def _lane_of_queued(self, record: list[Any]) -> Lane | None:
        """Return the lane of a message, timer or hook; None for the host's own work."""
        if record[m.KIND] > INFO:
            return self.lane_of_message(record)
        if record[m.KIND] == INFO and not self.is_merge(record):
            return self.kind.lane(INFO)
        has_event = record[m.KIND] == CALLBACK and len(record) > 2
        return self.kind.hooks.get(record[2]) if has_event else None

    def lane_of_message(self, record: list[Any]) -> Lane:
        """Return the lane of a call or cast in the mailbox."""
        return self.lane_of(record[m.EVENT])

    def lane_of(self, event: str) -> Lane:
        """Return the lane of the calls or casts with an event."""
        if event == REMIND:
            return self.kind.lane(REMIND)
        if (handler := self.declared_handlers.get(event)) is None:
            return self.kind.lane(None, is_call=True)
        return self.kind.lane(event, is_call=True, writes=not handler.is_read_only)

    def is_merge(self, record: list[Any]) -> bool:
        """Return whether an internal message is the host's, and not for `handle_info`."""
        return record[1] is MERGE
