"""Ask the user at the terminal for yes or no."""

from __future__ import annotations

import os
import sys
from select import select
from typing import TYPE_CHECKING, Any, ClassVar, Final

import trio

from clusterkit.errors import ClusterError
from clusterkit.text.escapes import escaped

if TYPE_CHECKING:
    from collections.abc import Mapping

    from clusterkit.node.commands.specs.command import Command

_POLL: Final = 0.05
_ANSWERS: Final = {"y": True, "yes": True, "n": False, "no": False}


class Declined(ClusterError):
    """The user has answered no."""

    code: ClassVar[str] = "declined"


async def confirm(command: Command, values: Mapping[str, Any]) -> None:
    """Ask before an action that deletes something, if there is a terminal and no `--yes`.

    Raises:
        Declined: The user does not agree.
    """
    action = command.actions.get(values.get("action", ""))
    if action is None or not action.question or values.get("yes") or not has_terminal():
        return
    if command.name == "tasks" and values.keys() & {"group", "all"}:
        return  # `BulkChange` asks when it has counted them
    target = values.get("name") or values.get("of") or values.get("to")
    if not (target or values.get("all") or "id" in values):
        return  # the node refuses it
    which = f", only id {values['id']}" if "id" in values else ""
    if not await agrees(action.question.format(f"{target or 'all kinds'}{which}")):
        is_entity = values["action"] == "delete"
        raise Declined(
            f"{target} is not deleted" if is_entity else "nothing is changed"
        )


def has_terminal() -> bool:
    """Return whether somebody can answer. Input from a pipe is meant for other uses."""
    return sys.stdin is not None and sys.stdin.isatty()


async def agrees(question: str, *, by_default: bool = False) -> bool:
    """Ask on stderr until the answer is yes or no; the end of the input is no."""
    choice = "[Y/n]" if by_default else "[y/N]"
    while True:
        print(escaped(f"{question} {choice} "), end="", file=sys.stderr, flush=True)
        typed = b""
        try:
            typed = await _typed_line()
        finally:
            if not typed.endswith(b"\n"):  # Ctrl-C or Ctrl-D
                print(file=sys.stderr, flush=True)
        if not typed:
            return False
        word = typed.decode(errors="replace").strip().lower()
        answer = _ANSWERS.get(word) if word else by_default
        if answer is not None:
            return answer


async def _typed_line() -> bytes:
    # Not in a thread: after Ctrl-C it would go on reading, and take keys from the prompt.
    # And the kqueue of macOS cannot wait for every terminal.
    while not select([sys.stdin], [], [], 0)[0]:  # noqa: ASYNC110
        await trio.sleep(_POLL)
    return os.read(sys.stdin.fileno(), 4096)
