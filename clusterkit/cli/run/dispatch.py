"""`cluster-cli run`: decides whether this process is a node, or supervises several."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import trio

from clusterkit.cli.run.settings import run_settings
from clusterkit.cli.run.worker import Supervision

if TYPE_CHECKING:
    from collections.abc import Mapping

    from clusterkit.cli.output.printer import Output


def carry_out_run(values: Mapping[str, Any], output: Output) -> int:
    """Execute `run` with its arguments and options; return the exit status."""
    supervision = Supervision.of_this_process()
    if supervision is not None:
        values = supervision.values
        if values.get("reload") or supervision.is_restart:
            output.as_json = False  # the command goes on, so an error is not its result
    # The supervisor has shown the warnings, once for all workers.
    warn = output.note if supervision is None else lambda _: None
    settings = run_settings(values, warn)
    if supervision is None and values.get("reload"):
        from clusterkit.cli.run.reloader import Reloader

        return trio.run(Reloader(settings, values, output).supervise)
    if supervision is None and settings["workers"] is not None:
        from clusterkit.cli.run.supervisor import WorkerSupervisor

        return trio.run(WorkerSupervisor(settings, values, output).supervise)
    from clusterkit.cli.run.foreground import run_node

    return trio.run(run_node, settings, values.get("key"), output, supervision)
