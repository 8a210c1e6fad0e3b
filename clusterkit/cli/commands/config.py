"""`cluster-cli config`: show a node's settings and their origins, or check a file."""

from __future__ import annotations

from math import isinf
from os.path import isfile
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from clusterkit.cli.errors import UsageError
from clusterkit.cli.output.printer import OK, result_line
from clusterkit.cli.run.settings import default_state, run_settings
from clusterkit.cluster.cookies.lookup import COOKIE_FILE, COOKIE_VARIABLE
from clusterkit.names import check_name, is_name

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from clusterkit.cli.output.printer import Output
    from clusterkit.cli.parsing.parser import Request
    from clusterkit.settings.values import Setting, Settings

NOT_SHOWN: Final = "(not shown)"
"""Shown in place of a cookie."""


def carry_out_config(request: Request, output: Output) -> int:
    """Execute `config show` or `config check`; return the exit status.

    Raises:
        ConfigError: There are mistakes in the settings; the text has each with its
            place.
        UsageError: `check` was given no file, or either was given two.
    """
    values = dict(request.values)
    is_check = values["action"] == "check"
    if (what := values.pop("what", None)) is not None:
        if not (is_check or _is_file(what)):
            values["name"] = check_name(what, "node id")
        elif values.setdefault("config", what) != what:
            raise UsageError("the file was given twice: as a word, and with --config")
    if is_check:
        if "config" not in values:
            raise UsageError("missing <path>: config check clusterkit.toml")
        from clusterkit.cli.run.check import check_run

        check_run(values, output)
        output.text(result_line(None) if output.as_json else "ok")
        return OK
    settings = run_settings(values, output.note)
    output.result(request, list(_rows(settings, values)))
    return OK


def _is_file(word: str) -> bool:
    """Return whether the word after `show` is a file, and not the name of a node.

    A word without a dot is a name even if a file has it, such as the service's script.
    """
    if word.lower().endswith(".toml") or "/" in word:
        return True
    return ("." in word or not is_name(word)) and isfile(word)  # noqa: PTH113 - never raises


def _rows(settings: Settings, values: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
    for setting in settings:
        yield _row(setting.name, *_shown(setting, settings))
        if setting.name == "cookie_file":
            yield _row("cookie", *_cookie(settings, values))


def _row(name: str, value: Any, origin: str) -> dict[str, Any]:
    return {"name": name, "value": value, "origin": origin}


def _shown(setting: Setting, settings: Settings) -> tuple[Any, str]:
    value = setting.value
    if setting.name == "state" and value is None and settings["name"] is not None:
        value = str(default_state(settings))
    if setting.name == "store" and value is not None:
        value = str(value)  # without its password
    if isinstance(value, float) and isinf(value):
        value = str(value)  # JSON has no such number
    return list(value) if isinstance(value, tuple) else value, setting.origin


def _cookie(settings: Settings, values: Mapping[str, Any]) -> tuple[str | None, str]:
    """Return whether there is a cookie, and its origin."""
    if values.get("key") is not None:
        return NOT_SHOWN, "-a"
    found = settings.cookie
    if isinstance(found, bytes):
        return NOT_SHOWN, COOKIE_VARIABLE
    there = (found or Path(COOKIE_FILE)).expanduser().exists()
    return NOT_SHOWN if there else None, str(found or COOKIE_FILE)
