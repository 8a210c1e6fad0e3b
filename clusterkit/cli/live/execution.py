"""Runs a live command: on the whole screen if there is one, else as lines."""

from __future__ import annotations

import signal
from functools import partial
from typing import TYPE_CHECKING, Any

import trio

from clusterkit.cli.live import screen
from clusterkit.cli.live.board import Board
from clusterkit.cli.live.pollers import RETRY_AFTER, ActorsPoller, ClusterPoller
from clusterkit.cli.live.trace import trace
from clusterkit.cli.output.printer import OK, Failure
from clusterkit.cli.prompt.persistent_connection import PersistentConnection
from clusterkit.errors import ClusterError
from clusterkit.node.commands.specs.command import View
from clusterkit.runtime.crash_barrier import collapsed_groups

if TYPE_CHECKING:
    from clusterkit.cli.client import Destination
    from clusterkit.cli.output.printer import Output
    from clusterkit.cli.parsing.parser import Request


async def from_shell(request: Request, to: Destination, output: Output) -> int:
    """Connect, and run a live command; return the exit status."""
    shows_all_nodes = request.command is not None and request.command.view is View.TOP
    kept = PersistentConnection(to, any_node=shows_all_nodes)
    as_json = bool(request.options.get("json"))
    with collapsed_groups():
        async with trio.open_nursery() as nursery:
            await nursery.start(kept.run)
            number = await _run(request, kept, output, top_as_json=as_json)
            nursery.cancel_scope.cancel()
    return 128 + number if number else OK


async def from_prompt(
    request: Request, kept: PersistentConnection, output: Output
) -> None:
    """Run a live command. Any signal but Ctrl-C is meant for the prompt, too."""
    number = await _run(request, kept, output, top_as_json=output.as_json)
    if number not in (0, signal.SIGINT):
        signal.raise_signal(number)


async def _run(
    request: Request, kept: PersistentConnection, output: Output, *, top_as_json: bool
) -> int:
    """Return the signal that has ended the screen, or 0."""
    command, view = request.command, request.view
    assert command is not None  # noqa: S101 - only a prompt has no command
    timeout = request.options["timeout"] or kept.to.timeout

    async def ask(**more: object) -> Any:
        return await kept.client.ask(command, request.values | more, timeout)

    if command.view is View.TRACE:
        await trace(ask, request.values["target"], output)
    node = request.values.get("id", kept.name)
    poller = ClusterPoller(ask) if command.view is View.TOP else ActorsPoller(ask, node)
    board = Board(
        await poller.next_page(), view.get("sort", "rate"), view.get("filter", "")
    )
    if screen.is_possible() and not (output.as_json or view.get("once")):
        return await screen.Screen(board).run(partial(_update, board, poller))
    if isinstance(poller, ActorsPoller):
        await _print_each(request, board, poller, output)
    elif not poller.has_rates:
        board.page = await poller.next_page()
    if top_as_json:
        output.result(request, poller.data)
    else:
        output.text(board.text(output.width))
    return 0


async def _update(board: Board, poller: ClusterPoller | ActorsPoller) -> None:
    if board.problem:
        await trio.sleep(RETRY_AFTER)
    try:
        board.page, board.problem = await poller.next_page(), ""
    except ClusterError as error:
        board.problem = Failure.of(error).message


async def _print_each(
    request: Request, board: Board, poller: ActorsPoller, output: Output
) -> None:
    """Print one list of actors after the other, until cancelled."""
    while True:
        if output.as_json:
            output.result(request, poller.data)
        else:
            output.text(f"{board.text(output.width)}\n")
        await _update(board, poller)
        if board.problem:
            output.note(f"trying again: {board.problem}")
        while board.problem:
            await _update(board, poller)
