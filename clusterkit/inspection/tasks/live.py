"""What durable tasks do at this moment. Only their hosts know, since a try is not stored."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

import trio

from clusterkit.entities.host import EntityHost
from clusterkit.errors import ClusterError
from clusterkit.inspection.request import admit
from clusterkit.inspection.sender import ask
from clusterkit.inspection.tasks.views import with_run
from clusterkit.runtime.redaction import redact
from clusterkit.sagas.steps.runner import runner_of
from clusterkit.sagas.task_state import LiveRun

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from clusterkit.cluster.services.host_directory import HostDirectory
    from clusterkit.inspection.request import InspectionRequest
    from clusterkit.inspection.requester import Requester
    from clusterkit.runtime.runtime import Runtime

HOST_TIMEOUT: Final = 1.5
"""Seconds for the answer of a host. A list does not need it."""


class LiveTasks(NamedTuple):
    """The `runs` by kind, key and id, and the hosts that have left the question `unanswered`.

    `start_errors` says why entities have failed to start on this node, by `kind/key`.
    """

    runs: dict[tuple[str, str, int], LiveRun]
    unanswered: list[str]
    start_errors: dict[str, str]

    def apply(self, task: dict[str, Any]) -> dict[str, Any]:
        """Return a listed task with what its host has said."""
        if "step" not in task:  # an outcome
            return task
        if error := self.start_errors.get(f"{task['kind']}/{task['key']}"):
            task = task | {"start_error": error}
        run = self.runs.get((task["kind"], task["key"], task["id"]))
        return with_run(task, run) if run else task


async def ask_hosts(
    runtime: Runtime,
    directory: HostDirectory,
    requester: Requester,
    tasks: Sequence[Mapping[str, Any]],
    timeout: float,
    action: str = "tasks",
) -> LiveTasks:
    """Ask all hosts about the active tasks, since a former owner may still run one."""
    keys: dict[str, set[str]] = {}
    for task in tasks:
        if not task.get("parked", True):  # an outcome has no such field
            keys.setdefault(task["kind"], set()).add(task["key"])
    runs, unanswered = {}, set()

    async def ask_host(kind: str, host: str) -> None:
        try:
            for key, id_, *run in await ask(
                runtime,
                "live_tasks",
                f"{kind}/",
                {"keys": sorted(keys[kind])},
                requester=requester,
                action=action,
                node=host,
                timeout=min(timeout, HOST_TIMEOUT),
            ):
                runs[kind, key, id_] = LiveRun(*run)
        except ClusterError:
            unanswered.add(host)

    async with trio.open_nursery() as nursery:
        for kind in keys:
            for host in directory.possible_holders(kind):
                nursery.start_soon(ask_host, kind, host)
    return LiveTasks(runs, sorted(unanswered), _start_errors(runtime, tasks))


def _start_errors(
    runtime: Runtime, tasks: Sequence[Mapping[str, Any]]
) -> dict[str, str]:
    host = runtime.entities
    if not isinstance(host, EntityHost) or host.durables is None:
        return {}
    return {
        name: redact(runtime, error)
        for name in {f"{task['kind']}/{task['key']}" for task in tasks}
        if (error := host.durables.start_errors.get(name))
    }


async def with_live(
    request: InspectionRequest, tasks: Sequence[dict[str, Any]]
) -> list[dict[str, Any]]:
    """Return listed tasks of a request's kind with what their hosts say."""
    if request.host is None:
        return list(tasks)
    who = request.runtime, request.host.directory, request.requester
    live = await ask_hosts(*who, tasks, HOST_TIMEOUT, request.event.partition(":")[2])
    return [*map(live.apply, tasks)]


async def live_tasks(request: InspectionRequest, keys: Any = ()) -> list[list[Any]]:
    """The operation `live_tasks`: returns the key, id and `LiveRun` of each working task."""
    refused = await admit(request, keys)
    return [
        [key, id_, *run]
        for key in keys
        if key not in refused
        for id_, run in runs_of(request, key).items()
    ]


def runs_of(request: InspectionRequest, key: str) -> dict[int, LiveRun]:
    """Return the tasks of an entity on this host by id, without those that only wait."""
    kind, now, runs = request.kind, request.runtime.now(), {}
    activation = kind.activations.get(f"{kind.name}/{key}") if kind else None
    if activation is None or activation.tasks is None:
        return {}
    for runner in filter(None, map(runner_of, activation.tasks.runs)):
        tries = [
            (t.name, t.verb, round(now - t.started, 3), t.number - 1, t.step_began)
            for t in runner.tries.open.values()
        ]
        if tries or not runner.is_waiting:
            age = round(now - runner.run.began, 3)
            runs[runner.record.id] = LiveRun(request.runtime.name, age, tries)
    return runs
