"""The settings of the node that `cluster-cli run` starts.

A file of settings is read only if an option or variable names it. A file that just lies
in the current folder is not: if others can write to the folder, they could decide which
code the node runs, and which addresses it listens at.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from clusterkit.cli.prompt.history import state_folder
from clusterkit.cli.run.actors import places
from clusterkit.cluster.reserved_names import COMMAND
from clusterkit.errors import ConfigError
from clusterkit.settings.precedence import read_settings
from clusterkit.settings.table import FILE_VARIABLE, ROWS

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from clusterkit.settings.values import Settings

USUAL_FILE: Final = "clusterkit.toml"
"""The usual name of the file; `run` warns if it exists here and is not read."""


def run_settings(
    values: Mapping[str, Any],
    warn: Callable[[str], None],
    environ: Mapping[str, str] = os.environ,
) -> Settings:
    """Return the settings from options, environment variables and a file.

    Args:
        values: The arguments and options of `run`.
        warn: Shows a warning to the user, if there is a file that is not read.
        environ: The environment.

    Raises:
        ConfigError: As for `load_settings`, but the name may be missing; or an actor
            has a name that the node uses.
        UsageError: An `--actor` is not `name=module:Class`.
    """
    arguments = {row.name: values.get(row.name) for row in ROWS.values() if row.flag}
    if arguments["actors"] is not None:
        arguments["actors"] = places(arguments["actors"])
    settings = read_settings(
        values.get("config"), environ, arguments, lambda row: row.flag
    )
    if COMMAND in settings["actors"]:
        origin = settings.setting("actors").origin
        raise ConfigError(
            f"{origin}: an actor cannot be called {COMMAND}: the node uses that name"
        )
    if settings.file is None and Path(USUAL_FILE).exists():
        warn(
            f"{USUAL_FILE} exists here, but is not read; to read it, use --config "
            f"{USUAL_FILE} or {FILE_VARIABLE}={USUAL_FILE}"
        )
    return settings


def default_state(settings: Settings) -> Path:
    """Return the path of the state file for a node that does not set `state`."""
    return state_folder().joinpath(settings["ring"], f"{settings['name']}.state")


def made_folder(file: Path) -> Path:
    """Create the folder of a file, if it does not exist; return the file.

    Raises:
        ConfigError: The folder cannot be created.
    """
    folder = file.parent
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise ConfigError(
            f"cannot create {folder}: {error.strerror}; choose another file with --state"
        ) from error
    return file
