"""`cluster-cli config check`: does all that `run` does before its node listens.

It reads the files that the settings name, and imports the actors. Nothing is bound,
locked or written, so a node with these settings may run meanwhile.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.cli.errors import StartLater
from clusterkit.cli.run.foreground import create_options
from clusterkit.cli.run.http import operator_secret
from clusterkit.cli.run.settings import default_state, run_settings
from clusterkit.cli.run.worker_settings import worker_options
from clusterkit.cluster.cookies.file import read_cookie_file
from clusterkit.cluster.cookies.lookup import COOKIE_FILE, COOKIE_VARIABLE
from clusterkit.cluster.platform import Platform
from clusterkit.cluster.ring.state_file import RingStateFile
from clusterkit.errors import ConfigError, StateError
from clusterkit.net.disk import MAX_FILE, read_regular
from clusterkit.node.offline_file import StatusFile
from clusterkit.node.startup_plan import planned
from clusterkit.settings.table import ROWS
from clusterkit.store.setup.check import check_offline

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from clusterkit.cli.output.printer import Output
    from clusterkit.settings.values import Settings

ANY: Final = "any-name-or-cookie"
"""A valid name and cookie, in place of missing ones."""


def check_run(values: Mapping[str, Any], output: Output) -> None:
    """Check the settings as `run` does.

    A missing name or cookie is only a warning: `run` may get both from its arguments,
    and the cookie need not be on the machine where a file is checked.

    Args:
        values: The arguments and options of `run`.
        output: Prints warnings.

    Raises:
        StartLater: A cookie or certificate does not exist yet, or is not valid yet.
        ClusterError: The node could not start.
    """
    settings = run_settings(values, output.note)
    environ = dict(os.environ)
    if settings["name"] is None:
        output.note("no name is set; give one to `run`")
        environ[ROWS["name"].variable] = ANY
    if values.get("key") is None and settings.cookie is None and not _has_cookie():
        output.note(f"there is no cookie yet; {COOKIE_FILE} does not exist")
        environ[COOKIE_VARIABLE] = ANY
    settings = run_settings(values, lambda _: None, environ)
    try:
        options = create_options(settings, values.get("key"), output, _writable)
        operator_secret(settings)
        trio.run(_plan, options)
        others = worker_options(settings)[1:] if settings["workers"] else []
        for own in others:
            state = own.get("state") or default_state(settings).with_stem(own["name"])
            trio.run(_plan, options | {"name": own["name"], "state": state})
        for remark in _remarks(settings, options["cookie"]):
            output.note(remark)
    except ConfigError as error:
        if error.may_pass:
            raise StartLater(str(error)) from error
        raise


def _remarks(settings: Settings, cookie: object) -> Iterator[str]:
    """Yield what `run` would only log, since the node can do without it."""
    if isinstance(cookie, Path) and (refused := read_cookie_file(cookie).refused):
        yield (
            f"{cookie} has lines that are neither cookies nor comments with #: "
            f"{', '.join(map(str, refused))}; delete them"
        )
    if settings["seed_file"] is not None:
        try:
            read_regular(Path(settings["seed_file"]), MAX_FILE)
        except OSError as error:
            yield (
                f"cannot read the seed file {settings['seed_file']}: {error.strerror}; "
                "the node will try again and again"
            )


def _has_cookie() -> bool:
    return Path(COOKIE_FILE).expanduser().exists()


async def _plan(options: dict[str, Any]) -> None:
    platform = Platform()
    plan = (await planned(platform, **options)).plan
    if plan.store is not None:
        check_offline(plan.store)
    if plan.state is not None:
        try:
            _writable(Path(plan.state))
        except ConfigError as error:
            raise StateError(str(error)) from error
        await RingStateFile(platform.disk, plan.state).check(plan.ring)
        await StatusFile(platform.disk, plan.state).open()


def _writable(file: Path) -> Path:
    """Return the path of the state file, if `run` could make it.

    Raises:
        ConfigError: Its folder is none, or this user cannot write to it.
    """
    folder = next(folder for folder in file.absolute().parents if folder.exists())
    if not folder.is_dir() or not os.access(folder, os.W_OK | os.X_OK):
        raise ConfigError(
            f"cannot create {file}: {folder} is not a folder that this user can write "
            "to; choose another file with --state"
        )
    return file
