"""The command `tasks`. It reads the store of the connected node; owners make the changes."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import ConfigError, Rejected
from clusterkit.inspection.known_kind import require_known_kind
from clusterkit.inspection.live_tasks import ask_hosts
from clusterkit.inspection.outcome_list import select_failed
from clusterkit.inspection.sender import ask
from clusterkit.inspection.task_list import TaskFilter, select
from clusterkit.node.commands.admission import Admission, cause_of
from clusterkit.node.commands.paging import (
    bad_after,
    cursor,
    cursor_in,
    entities_in,
    limit_in,
    number_in,
)
from clusterkit.node.multi_call import gather
from clusterkit.runtime.redaction import redact

if TYPE_CHECKING:
    from collections.abc import Mapping

    from clusterkit.inspection.requester import Requester
    from clusterkit.node.node import ClusterNode
    from clusterkit.runtime.runtime import Runtime

BATCH: Final = 50
"""Tasks that `retry` changes at once. Each may start an entity."""

_MAX_ID: Final = (1 << 63) - 1

_ENDED: Final = "e"
"""Precedes the id in the cursor of an outcome."""


class TasksCommand:
    """One `tasks` command.

    Args:
        requester: Who asks, for middleware and the log.
        values: The command's argument and options.

    Raises:
        ConfigError: The node has no store, or an option is not allowed.
    """

    def __init__(
        self,
        node: ClusterNode,
        runtime: Runtime,
        requester: Requester,
        values: Mapping[str, Any],
    ) -> None:
        self._runtime = runtime
        self._database = node.store.database()
        self._directory = node._features.directory  # noqa: SLF001
        self._requester = requester
        self._values = values
        self._deadline = runtime.now() + values["timeout"]
        self._action = action = values.get("action") or "list"
        self._which = _selection(action, values)
        self._admission = Admission(
            runtime, requester, "tasks", action, values["timeout"] / 2
        )

    async def run(self) -> dict[str, Any]:
        """Return the result.

        Raises:
            ConfigError: The options name no task that can be changed.
            NoSuchActor: The kind has neither a host nor stored rows.
            Rejected: Middleware refuses `--of`, or not all tasks were changed.
            ClusterError: The store or the entity has failed.
        """
        kind, key = self._which[:2]
        if kind is not None:
            await self._admission.require(kind, [key] if key else [])
        if self._action == "list":
            return {"action": "list", **await self._list()}
        is_one = self._action == "cancel" or self._which.id is not None
        count = await (self._change_one() if is_one else self._retry_all())
        return {"action": self._action, "changed": count}

    async def _select(
        self, last: tuple[str, str, int], limit: int
    ) -> list[dict[str, Any]]:
        work = partial(select, self._which, last, limit, partial(redact, self._runtime))
        found = await self._database.read_in_background(work)
        if not found:
            kind = self._which.kind
            first = partial(select, TaskFilter(kind, None), ("", "", 0), 1, str)
            await require_known_kind(self._runtime, self._database, kind, first)
        return found

    async def _list(self) -> dict[str, Any]:
        """Outcomes follow the last task, so that they push no task to a later page."""
        values, which = self._values, self._which
        limit, found, ended = limit_in(values), [], []
        if which.only_failed and cursor_in(values, 3)[2].startswith(_ENDED):
            last = _start_in(values, _ENDED)
        else:
            found, last = await self._select(_start_in(values), limit + 1), ("", "", 0)
        if which.only_failed and not found[limit:]:
            show_error = partial(redact, self._runtime)
            work = partial(select_failed, which, last, limit + 1, show_error)
            ended = await self._database.read_in_background(work)
        page, after = found[:limit] + ended[:limit], None
        keys, refused = await self._admission.sift((t["kind"], t["key"]) for t in page)
        if found[limit:] or ended[limit:]:
            kind, key, number = _position(page[-1])
            if kind not in keys:
                kind, key, number = f"{kind} ", "", 0  # before all later kinds
            after = cursor(kind, key, f"{_ENDED if ended else ''}{number}")
        found, ended = (
            [row for row in rows[:limit] if row["key"] in keys.get(row["kind"], ())]
            for rows in (found, ended)
        )
        active = {
            kind: {t["key"] for t in found if t["kind"] == kind and not t["parked"]}
            for kind in keys
        }
        live = await ask_hosts(
            self._runtime, self._directory, self._requester, active, self._left() / 2
        )
        found = [*map(live.apply, found)]
        hosted = {kind for kind in keys if self._directory.possible_holders(kind)}
        tasks = [t if t["kind"] in hosted else t | {"state": "no_host"} for t in found]
        outcomes = {"outcomes": ended} if which.only_failed else {}
        return {
            "tasks": tasks,
            **outcomes,
            "refused": refused,
            "unanswered": live.unanswered,
            "after": after,
        }

    async def _change_one(self) -> int:
        name, number = self._values["of"], self._which.id
        found = await self._select(("", "", 0), 2)
        listing = f"`tasks --of {name}` lists"
        if not found:
            which = f"task {number}" if number else "durable task"
            raise ConfigError(f"{name} has no {which}; `tasks` lists those that exist")
        if found[1:]:
            raise ConfigError(f"{name} has several tasks, so add --id; {listing} them")
        if not await self._change(found[0]):
            why = (
                "has nothing to retry"
                if self._action == "retry"
                else "has ended or is cancelled already"
            )
            raise ConfigError(
                f"task {found[0]['id']} of {name} {why}; {listing} what is left"
            )
        return 1

    async def _retry_all(self) -> int:
        """Retry failing tasks batch by batch, as long as half of the timeout is left."""
        last, count, errors = _start_in(self._values), 0, []
        while True:
            found = await self._select(last, BATCH + 1)
            batch = {_cursor(task): task for task in found[:BATCH]}
            answers = await gather(list(batch), lambda name: self._change(batch[name]))  # noqa: B023
            count += sum(answer.value is True for answer in answers)
            errors += [cause_of(answer.error) for answer in answers if answer.error]
            if not found[BATCH:] or self._left() < self._values["timeout"] / 2:
                break
            last = _position(found[BATCH - 1])
        problems = (
            [f"{len(errors)} not, the first because {errors[0]}"] if errors else []
        )
        if found[BATCH:]:
            problems.append(
                f"there are more, so add --after {_cursor(found[BATCH - 1])}"
            )
        if problems:
            raise Rejected(
                "; ".join([f"tasks that are tried again: {count}", *problems])
            )
        if self._which.key is not None and not count:
            raise ConfigError(
                f"no step of {self._values['of']} is failing; `tasks --failed` lists those that are"
            )
        return count

    async def _change(self, task: Mapping[str, Any]) -> bool:
        name, step = f"{task['kind']}/{task['key']}", task["step"]
        if self._which.key is None and step and step["diverged"]:
            await self._admission.require(task["kind"], [task["key"]])
            raise Rejected(
                f"{name} has diverged, so a step may act again; check its steps, then "
                f"`tasks retry --of {name}`"
            )
        is_done: bool = await ask(
            self._runtime,
            "repair_task",
            name,
            {"action": self._action, "id": task["id"]},
            requester=self._requester,
            action=f"{self._action}_tasks",
            timeout=self._left(),
        )
        return is_done

    def _left(self) -> float:
        return float(self._deadline - self._runtime.now())


def _selection(action: str, values: Mapping[str, Any]) -> TaskFilter:
    if action not in ("list", "retry", "cancel"):
        raise ConfigError(f"expected list, retry or cancel, not {action!r:.100}")
    kind, key = entities_in(values, "of")
    number = number_in(values, "id", 1, _MAX_ID)
    only_failed, only_active = (
        values.get(name) is True for name in ("failed", "active")
    )
    if key is None and (number or action == "cancel"):
        raise ConfigError(
            f"{'--id' if number else 'cancel'} needs --of, with an entity: kind/key"
        )
    if only_failed and only_active:
        raise ConfigError("give either --failed or --active")
    if action == "list":
        return TaskFilter(kind, key, number, only_failed, only_active)
    if kind is None:
        raise ConfigError("say which tasks to retry: --of, with a kind or an entity")
    is_one = action == "cancel" or number is not None
    for name in ("active", "limit", *(("failed", "after") if is_one else ())):
        if values.get(name):
            raise ConfigError(f"--{name} does not apply to this {action}; leave it out")
    return TaskFilter(kind, key, number, only_failed=not is_one)


def _position(task: Mapping[str, Any]) -> tuple[str, str, int]:
    return task["kind"], task["key"], task["id"]


def _cursor(task: Mapping[str, Any]) -> str:
    return cursor(*map(str, _position(task)))


def _start_in(values: Mapping[str, Any], prefix: str = "") -> tuple[str, str, int]:
    kind, key, text = cursor_in(values, 3)
    text = text.removeprefix(prefix)
    is_number = text.isascii() and text.isdigit() and len(text) <= len(str(_MAX_ID))
    if values.get("after") and not (is_number and int(text) <= _MAX_ID):
        raise bad_after(values["after"])
    return kind, key, int(text or 0)
