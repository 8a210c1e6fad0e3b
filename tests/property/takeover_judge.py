"""Checks the takeover model: every message accepted, and every report to a sender.

The judge sees what no participant sees: to which Link a message was sent, and what the
other end had already accepted. It checks the guarantees (B12) and does not use the
rules.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from tests.promises import Stricter

if TYPE_CHECKING:
    from .takeover_model import Link, Process
    from .takeover_rules import Message
    from .takeover_world import End, World


class Fault(NamedTuple):
    """A broken guarantee."""

    kind: str
    """One of these:

    - `duplicated`, `reordered`: a message was delivered twice, or out of order.
    - `lost`: a message was never delivered, and its running sender got no report, or
      got one although the Link that it was sent to still exists.
    - `misreported`: a message was reported as undelivered although it arrived, or was
      reported twice.
    - `stray`: a reply reached a process that did not make the call.
    - `protocol`: one end received something impossible.
    - `half resumed`: only one of the two conversations was continued.
    - `stuck`: on a stable network there is no session, or something remains to be done.
    """
    text: str


@dataclass
class Entry:
    """What happened to one message."""

    message: Message
    sender: Process
    sent_to: int = 0
    """The peer's Link that it was first sent to; 0 if it was not sent."""
    delivered: int = 0
    outcomes: list[str] = field(default_factory=list)
    suspect: str = ""

    def __str__(self) -> str:
        ran = "ran" if self.delivered else "never ran"
        reported = " and ".join(self.outcomes) or "nothing"
        return f"{ran}, reported {reported}"


class Journal:
    """Collects the faults of one schedule."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.entries: dict[int, Entry] = {}
        self.faults: list[Fault] = []
        self.newest: dict[tuple[str, str], int] = {}

    @property
    def kinds(self) -> set[str]:
        return {fault.kind for fault in self.faults}

    def fault(self, kind: str, text: object) -> None:
        self.faults.append(Fault(kind, str(text)))
        self.world.note("FAULT", kind, text)

    def accepted(self, message: Message, link: Link) -> None:
        self.entries[message.id] = Entry(message, link.process)
        self.world.note(link.process.name, "queues", message)

    def sent(self, message: Message, to: End) -> None:
        self.entries[message.id].sent_to = to.link_id

    def delivered(self, message: Message, to: Process) -> None:
        entry = self.entries[message.id]
        entry.delivered += 1
        pair = (entry.sender.name, to.name)
        if entry.delivered > 1:
            self.fault("duplicated", message)
        elif message.id < self.newest.get(pair, 0):
            self.fault("reordered", message)
        self.newest[pair] = max(message.id, self.newest.get(pair, 0))
        if "not sent" in entry.outcomes:
            self.fault("misreported", f"{message} was reported as not sent")
        if message.kind == "reply" and message.caller != to.incarnation:
            self.fault("stray", f"{message} reached incarnation {to.incarnation}")

    def reported(self, id: int, outcome: str, link: Link) -> None:
        """Record a report to a sender.

        The outcome `unknown` is correct only if the Link that the message was sent to
        no longer exists.
        """
        entry = self.entries[id]
        entry.outcomes.append(outcome)
        self.world.note(link.process.name, "gets a report:", outcome, entry.message)
        peer = self.world.processes[link.peer].links[link.process.name]
        if outcome == "unknown" and entry.sent_to == peer.link_id:
            entry.suspect = f"{entry.message} reported although both Links exist"

    def resumed(self, *, mine: bool, theirs: bool) -> None:
        """Record which conversations continue: it has to be both or neither."""
        if mine != theirs:
            self.fault("half resumed", f"{mine=} {theirs=}")

    def close(self) -> None:
        """Check all messages at the end of the schedule."""
        for entry in self.entries.values():
            if entry.suspect:
                kind = "misreported" if entry.delivered else "lost"
                self.fault(kind, entry.suspect)
            if self.world.processes[entry.sender.name] is entry.sender:
                self._account(entry)

    def _account(self, entry: Entry) -> None:
        arrived = entry.delivered and entry.message.kind != "call"
        if not (arrived or entry.outcomes):
            self.fault("lost", f"{entry.message}: no report")
        if len(entry.outcomes) > 1:
            self.fault(Stricter("misreported"), f"{entry.message}: {entry}")
