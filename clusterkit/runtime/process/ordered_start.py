"""An operator's start of an actor in `actors=` that has stopped, or was given up.

The operator gives only the name. The class and its arguments are those that the node's own
program has chosen.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

import trio

from clusterkit.actors.secrecy import as_logged
from clusterkit.actors.server import GenServer
from clusterkit.errors import ActorDown, CallTimeout, ConfigError, NoSuchActor
from clusterkit.runtime.crash_barrier import is_crash
from clusterkit.runtime.faults import describe
from clusterkit.runtime.process.ordered_restart import PATIENCE, waiting_place
from clusterkit.runtime.redaction import redact_error
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from clusterkit.runtime.runtime import Runtime

logger = logging.getLogger("clusterkit.actors")


async def start(runtime: Runtime, name: str) -> None:
    """Start an actor of `actors=` again, and wait until its `init` has returned.

    Raises:
        NoSuchActor: `actors=` does not have the name.
        ConfigError: `actors=` has an instance under that name.
        ActorDown: The start has failed.
        CallTimeout: `init` has not returned within `PATIENCE`. The start goes on.

    Cancellation:
        The start goes on.
    """
    factory = runtime.required.get(name)
    if factory is None:
        known = ", ".join(runtime.required) or "none"
        raise NoSuchActor(
            f"cannot start {name!r:.100}: {runtime.name} starts only the names in its "
            f"actors= or --actor, which are: {known:.500}"
        )
    if isinstance(factory, GenServer):
        raise ConfigError(
            f"cannot start {name!r}: actors= has an instance, which runs only once; "
            "give its class, or a partial of that"
        )
    done, failure = trio.Event(), ""

    async def run() -> None:
        nonlocal failure
        try:
            await runtime.start(name, factory)
        except BaseException as error:  # the application's code must not stop the node
            if not is_crash(error):
                raise
            raised = as_logged(error, None, None)
            fields = {"actor": name, "error": describe(raised)}
            log(logger, logging.ERROR, "actor_not_started", raised, **fields)
            failure = redact_error(runtime, fields)["error"]
        done.set()

    runtime.spawn(run)
    with trio.move_on_after(PATIENCE):
        await done.wait()
    if failure:
        raise ActorDown(f"{name} has not started: {failure}")
    if (process := runtime.registry.get(name)) is None or process.stop_request:
        raise ActorDown(f"{name} has stopped at once; see the log")
    if not done.is_set():
        place = waiting_place(process) or "an unknown place"
        raise CallTimeout(f"{name} has not started yet: its init waits at {place}")
