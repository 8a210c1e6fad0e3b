"""`cluster-cli cookie`: make a cookie file, or take a step of a cookie rotation.

A rotation changes the cookie file on this machine, and has the nodes read theirs again;
a cookie is never sent. The next step is taken only when all members have taken the one
before, unless `--force` is given: otherwise it would cut some of them off.
"""

from __future__ import annotations

import os
import shlex
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.cli.client import open_client
from clusterkit.cli.destination import destination
from clusterkit.cli.errors import UsageError
from clusterkit.cli.output.printer import OK, Failure, result_line
from clusterkit.cli.parsing.command_table import COMMANDS, CONNECTION_OPTIONS
from clusterkit.cli.parsing.parser import PROGRAM
from clusterkit.cluster.cookies.file import (
    STEPS,
    read_cookie_file,
    write_cookie_file,
)
from clusterkit.cluster.cookies.lookup import (
    COOKIE_FILE,
    COOKIE_VARIABLE,
    FILE_VARIABLE,
    fingerprint,
    fresh_cookie,
    new_cookie,
)
from clusterkit.errors import ClusterError, NotAllReached
from clusterkit.frozen import frozen
from clusterkit.text.paths import full_path

if TYPE_CHECKING:
    from clusterkit.cli.client import Client, Destination
    from clusterkit.cli.output.printer import Output
    from clusterkit.cli.parsing.parser import Request
    from clusterkit.cluster.cookies.file import CookieFile

_DONE: Final = {
    1: "the new cookie is accepted by",
    2: "the new cookie is used for dialling by",
    3: "the old cookie is refused by",
}
_NEXT: Final = {
    1: "make all nodes dial with the new cookie: {rotate}",
    2: "give the file to clients, people and tools, then make all nodes refuse the old "
    "cookie: {rotate}",
    3: "nothing: the rotation is over",
}


@frozen(kw_only=True)
class Commands:
    """The commands that a rotation tells the user to type next, with all options.

    Attributes:
        rotate: Takes the next step.
        reload: Has all members read their cookie files again.
    """

    rotate: str
    reload: str

    @classmethod
    def like(cls, request: Request) -> Commands:
        """Return the commands that reach the same node and file as `request`."""
        options, values = request.options, request.values
        given = [PROGRAM]
        for option in CONNECTION_OPTIONS:
            value = options[option.name]
            if value is True:
                given.append(option.flags[-1])
            elif value not in (None, False, option.default):
                given += [option.flags[0], f"{value}"]
        path = values.get("path")
        rotate = [*given, "cookie", "rotate"]
        rotate += [flag for flag in ("--all",) if values.get("all")]
        reload = list(given)
        if path is not None:
            rotate.append(path)
            reload += ["--cookie-file", path]
        elif os.environ.get(COOKIE_VARIABLE) and not options["cookie_file"]:
            reload += ["--cookie-file", _default_file()]  # or the variable would win
        return cls(
            rotate=shlex.join(rotate), reload=shlex.join([*reload, "reload", "--all"])
        )


def carry_out_cookie(request: Request, output: Output) -> int:
    """Execute `cookie new` or `cookie rotate`; return the exit status.

    Raises:
        ClusterError: It failed; the text says what to do.
    """
    values, options = request.values, request.options
    path = values.get("path") or options["cookie_file"] or _default_file()
    if values["action"] == "new":
        file = str(new_cookie(path, force=values.get("force", False)))
        output.line(result_line(file) if output.as_json else f"wrote {file}")
        return OK
    if options["key"] is not None:
        raise UsageError("rotate changes a cookie file: give its path instead of -a")
    before = read_cookie_file(path)
    to = destination({**options, "cookie_file": path}, output.note)
    result = trio.run(_rotate, request, path, before, to)
    for line in [result_line(result)] if output.as_json else _as_lines(result):
        output.line(line)
    return OK


def _default_file() -> str:
    """Return the file that nodes and tools read if no option names one."""
    named = os.environ.get(FILE_VARIABLE)
    return full_path(named) if named else COOKIE_FILE


async def _rotate(
    request: Request, path: str, before: CookieFile, to: Destination
) -> dict[str, Any]:
    """Take one step of the rotation; return its result."""
    values, commands = request.values, Commands.like(request)
    after = before.rotated(fresh_cookie())
    step = before.step + 1
    async with open_client(to) as client:
        if not values.get("force"):
            _check_ready(path, before, await _rows(client, to), commands)
        write_cookie_file(path, after, instead_of=before)
        problem = "the node did not read it again"
        try:
            await client.ask(COMMANDS["reload"], {}, to.timeout)
            problem = "not all members have confirmed it"
            if values.get("all"):
                await _reload_all(client, to, force=bool(values.get("force")))
            rows = await _rows(client, to)
        except ClusterError as error:
            raise ClusterError(
                f"{path} is at step {step} of {STEPS}, but {problem}: "
                f"{Failure.of(error).message}; correct that, then run {commands.reload}"
            ) from error
    waiting = _behind(rows, after)
    done = [row["node"] for row in rows if row["node"] not in waiting]
    if waiting:
        advice = _remedy(path, rows, after, commands)
    else:
        advice = _NEXT[step].format(rotate=commands.rotate)
    result = {"file": str(path), "step": step, "of": STEPS}
    return result | {"done": done, "waiting": waiting, "next": advice}


async def _rows(client: Client, to: Destination) -> list[dict[str, Any]]:
    rows: list[dict[str, Any]] = await client.ask(COMMANDS["cookies"], {}, to.timeout)
    return rows


async def _reload_all(client: Client, to: Destination, *, force: bool) -> None:
    """Have all members read their files again; with `force` some may stay behind."""
    try:
        await client.ask(COMMANDS["reload"], {"all": True}, to.timeout)
    except ClusterError as error:
        if not (force and error.code == NotAllReached.code):
            raise


def _check_ready(
    path: str, file: CookieFile, rows: list[dict[str, Any]], commands: Commands
) -> None:
    """Check that every member has taken the last step.

    Raises:
        ClusterError: A member has not, or did not answer: the next step would cut it
            off.
    """
    behind = _behind(rows, file)
    if not behind:
        return
    what = "; ".join(f"{node} {why}" for node, why in behind.items())
    raise ClusterError(
        f"some members do not use the cookies in {path} yet, and the next step would "
        f"cut them off: {what}. Remove members that are gone for good, or use --force. "
        f"Else {_remedy(path, rows, file, commands)}"
    )


def _behind(rows: list[dict[str, Any]], file: CookieFile) -> dict[str, str]:
    """Return the members that do not accept exactly the file's cookies, and why."""
    wanted = [fingerprint(cookie) for cookie in file.cookies]
    behind = {}
    for row in rows:
        if row["error"] is not None:
            behind[row["node"]] = f"did not answer ({row['error']})"
        elif row["accepts"] != wanted:
            source = row["file"]
            behind[row["node"]] = (
                f"still has other cookies ({source})"
                if source
                else "has no cookie file"
            )
    return behind


def _remedy(
    path: str, rows: list[dict[str, Any]], file: CookieFile, commands: Commands
) -> str:
    """Return what to do for the members that are behind."""
    behind = _behind(rows, file)
    silent = [row["node"] for row in rows if row["error"] is not None]
    fileless = {row["node"] for row in rows if row["error"] is None and not row["file"]}
    remedies = {
        "copy {path} over the cookie file of {nodes}": behind.keys() - fileless,
        "restart {nodes} with a copy of {path}": behind.keys() & fileless,
        "bring {nodes} back": silent,
    }
    steps = [
        text.format(path=path, nodes=", ".join(sorted(nodes)))
        for text, nodes in remedies.items()
        if nodes
    ]
    return ", then ".join([*steps, commands.reload])


def _as_lines(result: dict[str, Any]) -> list[str]:
    step = result["step"]
    done = ", ".join(result["done"]) or "no node yet"
    lines = [f"step {step} of {STEPS}: {_DONE[step]} {done}"]
    lines += [f"{node} {why}" for node, why in result["waiting"].items()]
    return [*lines, f"next: {result['next']}"]
