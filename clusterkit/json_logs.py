"""`JsonFormatter`: log records as JSON, one object a line."""

from __future__ import annotations

import datetime as dt
import json
import logging
from math import isfinite
from typing import Final

from clusterkit.structured_logging import field_text, message_of, trace_fields
from clusterkit.text.tracebacks import shortened

MAX_DEPTH: Final = 4
"""Levels of lists and maps that keep their form. Deeper ones become text."""

_STANDARD: Final = {*vars(logging.LogRecord("", 0, "", 0, "", (), None))}
_NOT_EXTRA: Final = _STANDARD | {"message", "asctime", "otelTraceID", "otelSpanID"}


class JsonFormatter(logging.Formatter):
    """Formats any record as one line of JSON: `handler.setFormatter(JsonFormatter())`.

    Each line has `time` in UTC, `level`, `logger` and `message`. Where they apply it has
    `event`, `trace_id`, `span_id`, `exception`, `stack`, and `fields` with the fields of
    clusterkit's event or the program's `extra`.
    """

    def format(self, record: logging.LogRecord) -> str:
        """Return the line for a `record`."""
        line: dict[str, object] = {
            "time": timestamp(record),
            "level": record.levelname,
            "logger": record.name,
            "message": message_of(record),
            **trace_fields(record),
        }
        extra = {k: v for k, v in vars(record).items() if k not in _NOT_EXTRA}
        if "event" in extra:
            line["event"] = field_text(extra.pop("event"))
        if isinstance(extra.get("fields"), dict):
            extra.update(extra.pop("fields"))
        if extra:
            line["fields"] = _plain(extra, MAX_DEPTH)
        if record.exc_info:
            line["exception"] = shortened(self.formatException(record.exc_info))
        elif record.exc_text:  # from another process, or with secrets in its frames
            line["exception"] = record.exc_text
        if record.stack_info:
            line["stack"] = self.formatStack(record.stack_info)
        return json.dumps(line)


def timestamp(record: logging.LogRecord) -> str:
    """Return the time of a record in UTC, as RFC 3339 writes it."""
    time = dt.datetime.fromtimestamp(record.created, dt.UTC)
    return time.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _plain(value: object, depth: int) -> object:
    """Return a value that every parser of JSON reads."""
    if value is None or (isinstance(value, int) and value.bit_length() < 64):
        return value
    if isinstance(value, float) and isfinite(value):
        return value
    if depth and isinstance(value, dict):
        return {field_text(k): _plain(v, depth - 1) for k, v in value.items()}
    # A named tuple, such as an address, reads better as its text.
    if depth and (isinstance(value, list) or type(value) is tuple):
        return [_plain(each, depth - 1) for each in value]
    return field_text(value)
