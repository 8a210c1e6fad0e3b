"""The format of log lines."""

from __future__ import annotations

import logging

from clusterkit.cli.run.log_lines import LineFormatter, log_to_stderr
from clusterkit.structured_logging import log


def lines(caplog, act):
    logger = logging.getLogger("clusterkit.net")
    with caplog.at_level(logging.INFO, "clusterkit"):
        act(logger)
    found = []
    for record in caplog.records:
        record.created = 1_795_000_000.25
        found.append(LineFormatter().format(record))
    return found


def test_a_line_has_time_level_logger_event_and_fields(caplog):
    found = lines(
        caplog,
        lambda logger: log(
            logger,
            logging.WARNING,
            "link_refused",
            peer="bar",
            reason="two words",
            n=None,
        ),
    )
    (line,) = found
    assert line == (
        "2026-11-18T11:06:40.250Z WARNING clusterkit.net "
        "link_refused peer=bar reason='two words'"
    )


def test_an_event_without_fields_has_no_trailing_blank(caplog):
    (line,) = lines(caplog, lambda logger: log(logger, logging.INFO, "link_up"))
    assert line.endswith("INFO clusterkit.net link_up")


def test_a_record_without_an_event_keeps_its_text(caplog):
    (line,) = lines(caplog, lambda logger: logger.error("one\ntwo"))
    assert line.endswith("ERROR clusterkit.net one\n    | two")


def test_a_traceback_follows_its_line(caplog):
    def act(logger):
        try:
            int("boom")
        except ValueError:
            logger.exception("crashed")

    (line,) = lines(caplog, act)
    assert line.splitlines()[-1] == (
        "ValueError: invalid literal for int() with base 10: 'boom'"
    )


def test_control_characters_are_escaped(caplog):
    log(logging.getLogger("clusterkit.test"), logging.WARNING, "x", name="\x1b[2J")
    assert caplog.messages == [r"x name='\x1b[2J'"]


def test_the_log_is_on_stderr_for_the_length_of_the_block(capsys):
    logger = logging.getLogger("clusterkit")
    before = (logger.level, list(logger.handlers))
    with log_to_stderr():
        logger.info("inside")
    assert "inside" in capsys.readouterr().err
    assert (logger.level, logger.handlers) == before
