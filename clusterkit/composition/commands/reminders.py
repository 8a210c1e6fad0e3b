"""The command `reminders`. It reads and changes the store of the connected node."""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.clock import SECOND
from clusterkit.composition.commands.listing import (
    ListingCommand,
    cursor_in,
)
from clusterkit.entities.reminders import repairs, sql
from clusterkit.entities.reminders.repairs import FullName, ReminderFilter
from clusterkit.entities.reminders.schedule import NEVER, resumed
from clusterkit.errors import ConfigError, NoSuchActor
from clusterkit.inspection.known_kind import require_known_kind
from clusterkit.locks.schedule import as_text
from clusterkit.node.commands.entities import list_entities
from clusterkit.node.commands.paging import (
    cursor,
    entities_in,
    limit_in,
)
from clusterkit.node.commands.specs.listings import REMINDERS

if TYPE_CHECKING:
    from clusterkit.entities.reminders.schedule import Schedule

logger = logging.getLogger("clusterkit.entities")

STEP: Final = 1000
"""Most rows that one transaction changes, so that it holds up no save for long."""


class RemindersCommand(ListingCommand):
    """One `reminders` command."""

    spec = REMINDERS

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        kind, key = entities_in(self.values, "of")
        self._which = ReminderFilter(kind, key, self.values.get("failed") is True)
        self._dropped = 0

    async def run(self) -> dict[str, Any]:
        """Return the result.

        Raises:
            ConfigError: An option is not allowed, or the kind to drop may have a host.
            NoSuchActor: The kind to list has neither a host nor stored rows.
            Rejected: Middleware refuses the kind or the entity in `--of`.
            StoreError: The store has failed.
        """
        actions = {"list": self._list, "retry": self._retry, "drop": self._drop}
        kind, key, _ = self._which
        if kind is not None:
            await self.require(kind, [key] if key else [])
        result = await actions[self.action]()
        is_found = result.get("reminders") or result.get("retried")
        # A drop is meant for a kind that is gone, and may be repeated.
        if self.action != "drop" and not is_found:
            start = FullName("", "", "")
            first = partial(repairs.select, ReminderFilter(kind, None), start, 1)
            await require_known_kind(
                self.runtime, self.database, kind, lambda t: first(t)[0]
            )
        return {"action": self.action, **result}

    async def _list(self) -> dict[str, Any]:
        start, limit = FullName(*cursor_in(self.values, 3)), limit_in(self.values)
        found, last, now = await self.read(repairs.select, self._which, start, limit)
        keys, refused = await self.sift(place[:2] for place in found)
        if last is not None and last.kind in {r["kind"] for r in refused} - keys.keys():
            last = FullName(f"{last.kind} ", "", "")  # before all later kinds
        hosted = {kind for kind in keys if self.directory.possible_holders(kind)}
        shown = [
            _shown(place, kept, now, has_host=place.kind in hosted)
            for place, kept in found.items()
            if place.key in keys.get(place.kind, ())
        ]
        return {"reminders": shown, "refused": refused, "after": last and cursor(*last)}

    async def _retry(self) -> dict[str, Any]:
        """Resume one page of the reminders that have failed."""
        kind, key, _ = self._which
        if kind is None:
            raise ConfigError("say which reminders to retry: --of, with a kind")
        which = ReminderFilter(kind, key, only_failed=True)
        start = FullName(*cursor_in(self.values, 3))
        found, last, _ = await self.read(repairs.select, which, start, STEP)
        if found:
            await self.require(kind, {place.key for place in found})
            changes = [sql.ChangeRequest(place[1:], resumed) for place in found]
            await self.database.transact(partial(sql.change_all, kind, changes))
            self._log("reminders_retried", len(found))
        return {"retried": len(found), "after": last and cursor(*last)}

    async def _drop(self) -> dict[str, Any]:
        kind, _, only_failed = self._which
        if kind is None:
            raise ConfigError("say which reminders to drop: --of, with a kind")
        if only_failed or {"limit", "after"} & self.values.keys():
            raise ConfigError(
                "drop takes all reminders of --of; leave out --failed, --limit and --after"
            )
        deadline = trio.current_time() + self.values["timeout"] / 2
        try:
            is_done = await self._drop_until(kind, deadline)
        finally:
            if self._dropped:
                self._log("reminders_dropped", self._dropped)
        return {"dropped": self._dropped, "more": not is_done}

    async def _drop_until(self, kind: str, deadline: float) -> bool:
        """Drop the selected reminders; return whether none is left."""
        await self._require_gone(kind)
        for row_kind in repairs.row_kinds(kind):
            last = FullName(row_kind, "", "")
            while step := await self.read(repairs.ids_after, self._which, last, STEP):
                if row_kind == kind:
                    await self.require(kind, {key for key, _ in step})
                _require_no_host(kind, self.directory.possible_holders(kind))
                last = FullName(row_kind, *step[-1])
                await self.database.transact(partial(repairs.drop, step[0], last))
                self._dropped += len(step) if row_kind == kind else 0
                if len(step) == STEP and trio.current_time() > deadline:
                    return False
        return True

    def _log(self, event: str, count: int) -> None:
        kind, key, _ = self._which
        self.log_change(logger, event, kind=kind, key=key, count=count)

    async def _require_gone(self, kind: str) -> None:
        """Ask each member: a node that has just joined has not heard of all hosts yet."""
        members = [node.id for node in self.node.ring.nodes()]
        timeout = self.values["timeout"] / 4
        try:
            found = await list_entities(self.runtime, members, kind, 1, timeout)
        except NoSuchActor:
            return
        _require_no_host(kind, [row["node"] for row in found["kinds"]])
        if self.values.get("force") is not True:
            silent = found["unanswered"][0]
            raise ConfigError(
                f"{silent['node']} may be a host of {kind}, and does not answer: "
                f"{silent['error']}; start it, `remove` it, or add --force"
            )


def _require_no_host(kind: str, hosts: list[str]) -> None:
    if hosts:
        raise ConfigError(
            f"{kind} has a host, {hosts[0]}, so its reminders stay; let the entity call "
            "cancel_reminder, or remove it with `entity delete`"
        )


def _shown(
    place: FullName, kept: Schedule, now: int, *, has_host: bool
) -> dict[str, Any]:
    zone, _, cron = kept.cron.partition(" ")
    state = "retrying" if kept.failures else "due" if kept.due <= now else "waiting"
    state = "held" if kept.is_held else state
    return {
        **place._asdict(),
        "state": state if has_host else "no_host",
        "due": as_text(kept.due),
        "every": kept.every / SECOND or None,
        "cron": cron or None,
        "zone": zone or None,
        "failures": kept.failures,
        "next_try": as_text(kept.retry)
        if kept.failures and kept.retry < NEVER
        else None,
    }
