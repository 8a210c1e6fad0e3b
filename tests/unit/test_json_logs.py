"""Any record becomes one line of valid JSON."""

from __future__ import annotations

import json
import logging
from math import nan

from clusterkit.json_logs import JsonFormatter
from clusterkit.structured_logging import log

logger = logging.getLogger("shop")


def parsed(caplog):
    (record,) = caplog.records
    record.created = 0.25
    (line,) = JsonFormatter().format(record).encode().splitlines()
    return json.loads(line)


def test_an_event_keeps_its_fields_apart(caplog):
    log(logger, logging.ERROR, "sold", event="add", n=3)
    assert parsed(caplog) == {
        "time": "1970-01-01T00:00:00.250Z",
        "level": "ERROR",
        "logger": "shop",
        "message": "sold event=add n=3",
        "event": "sold",
        "fields": {"event": "add", "n": 3},
    }


def test_values_that_json_lacks_become_text(caplog):
    cycle = []
    cycle.append(cycle)
    extra = {"nan": nan, "cycle": cycle, "keys": {(1,): b"x"}}
    logger.error("a", extra=extra, exc_info=ValueError("bad"))
    # Set afterwards: pytest-xdist cannot send a captured log with a surrogate.
    caplog.records[0].msg = "a\n\udc80"
    line = parsed(caplog)
    assert line["exception"] == "ValueError: bad"
    assert line["fields"] == {
        "nan": "nan",
        "cycle": [[["[[...]]"]]],
        "keys": {"(1,)": "b'x'"},
    }
