"""`trace`: prints a line for each message of an actor."""

from __future__ import annotations

import datetime as dt
import json
from typing import TYPE_CHECKING, Final, NoReturn

import trio

from clusterkit.cli.live.pollers import checked
from clusterkit.cli.output.printer import Failure
from clusterkit.errors import ClusterError
from clusterkit.node.overview.serialization import to_plain
from clusterkit.node.overview.snapshot import TraceBatch
from clusterkit.text.units import cell_duration

if TYPE_CHECKING:
    from clusterkit.cli.live.pollers import Ask
    from clusterkit.cli.output.printer import Output
    from clusterkit.node.overview.snapshot import TracedMessage

POLL: Final = 0.2
MAX_TIME: Final = 2**36
"""A time that `datetime` can still show, whatever the clock of a node says."""


async def trace(ask: Ask, target: str, output: Output) -> NoReturn:
    """Print messages until cancelled. A node that goes away is waited for.

    Raises:
        ClusterError: The trace could not begin.
    """
    batch, problem = checked(TraceBatch, await ask()), ""
    name = target if "/" in target else target.partition("@")[0]
    output.note(f"tracing {name} on {batch.node}; Ctrl-C ends it")
    if name.partition("/")[2] == "*":  # copied from a row of `top`
        output.note("* is a key here, not a pattern; write the key of one entity")
    while True:
        await trio.sleep(POLL)
        run, last = batch.run, batch.last
        try:
            batch = checked(TraceBatch, await ask(run=run, after=last))
        except ClusterError as error:
            if not problem:
                problem = Failure.of(error).message
                output.note(f"trying again: {problem}")
            continue
        if problem or batch.run != run:
            problem, node = "", batch.node
            output.note(f"tracing {name} on {node} again; messages may be missing")
        if batch.run == run:
            _print(batch, last, output)


def _print(batch: TraceBatch, last: int, output: Output) -> None:
    for message in batch.messages:
        _print_gap(message.number - last - 1, output)
        output.line(json.dumps(to_plain(message)) if output.as_json else _line(message))
        last = message.number
    _print_gap(batch.last - last, output)


def _print_gap(n: int, output: Output) -> None:
    if n > 0:
        output.line(
            json.dumps({"left_out": n}) if output.as_json else f"… {n} left out"
        )


def _line(message: TracedMessage) -> str:
    began = dt.datetime.fromtimestamp(min(message.time, MAX_TIME), dt.UTC).astimezone()
    arguments = "<secret>" if message.arguments is None else message.arguments
    return (
        f"{began.time().isoformat('milliseconds')}  {message.sender}  "
        f"{cell_duration(message.duration):>6}  {message.kind} {message.event}({arguments})  "
        f"{message.outcome}{message.error and ': '}{message.error}"
    )
