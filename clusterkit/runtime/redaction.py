"""What commands and the dashboard may show of an application's values and errors."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

from clusterkit.text.passwords import HIDDEN, without_passwords

if TYPE_CHECKING:
    from clusterkit.runtime.runtime import Runtime


def redact(runtime: Runtime, value: Any, *, mask: str | None = HIDDEN) -> Any:
    """Return JSON data without passwords and cookies; `mask` if `show_values` is off."""
    if not runtime.config.show_values:
        return mask
    if isinstance(value, dict):
        return {redact(runtime, k): redact(runtime, v) for k, v in value.items()}
    if isinstance(value, list):
        return [redact(runtime, item) for item in value]
    cookies = (cookie.decode(errors="replace") for cookie in runtime.kernel.cookies)
    return without_passwords(value, cookies) if isinstance(value, str) else value


def redact_error(
    runtime: Runtime, row: dict[str, Any], field: str = "error"
) -> dict[str, Any]:
    """Return a row with its error, `Class: text`, redacted. The class name always stays."""
    if not (error := row[field]):
        return row
    name = error_class(error)
    mask = name if name == error else f"{name}: {HIDDEN}"
    return row | {field: redact(runtime, error, mask=mask)}


def error_class(error: BaseException | str) -> str:
    """Return the name of the class of an error, or of its line `Class: text`."""
    if isinstance(error, BaseException):
        return type(error).__name__
    return re.split(": |\n", error, maxsplit=1)[0]
