"""Log lines: where errors go by default, and how often a kind is written."""

from __future__ import annotations

import logging

import pytest

from clusterkit.structured_logging import LogThrottle, log


class Clock:
    def __init__(self):
        self.now = 0.0

    def __call__(self):
        return self.now


@pytest.fixture
def clock():
    return Clock()


def test_the_first_line_of_a_kind_is_due_at_once_and_the_next_after_a_pause(clock):
    seldom = LogThrottle(clock, silence=60.0)
    assert seldom.due("a", "b") == {}
    assert [seldom.due("a", "b") for _ in range(3)] == [None] * 3
    clock.now = 60.0
    assert seldom.due("a", "b") == {"more": 3}
    assert seldom.due("a", "b") is None


def test_kinds_are_limited_independently(clock):
    seldom = LogThrottle(clock)
    assert seldom.due("a") == seldom.due("b") == {}


def test_lines_of_untracked_kinds_are_counted_together(clock):
    seldom = LogThrottle(clock, silence=60.0, most=10)
    due = [seldom.due(str(i)) for i in range(1000)]
    assert due == [{}] * 10 + [None] * 990
    clock.now = 60.0
    assert seldom.due("new") == {"others": 990}
    assert seldom.due("0") == {}


def test_a_kind_whose_pause_is_over_makes_room(clock):
    seldom = LogThrottle(clock, silence=60.0, most=2)
    for name in "ab":
        seldom.due(name)
        clock.now += 40.0
    assert seldom.due("c") == {}  # the pause of `a` is over
    assert seldom.due("d") is None  # that of `b` is not
    clock.now += 20.0
    assert seldom.due("b") == {"others": 1}


def test_the_repr_shows_the_number_of_kinds(clock):
    seldom = LogThrottle(clock)
    seldom.due("a")
    assert repr(seldom) == "<LogThrottle kinds=1>"


def test_errors_are_on_stderr_unless_the_program_has_a_handler(monkeypatch, capsys):
    root, logger = logging.getLogger(), logging.getLogger("clusterkit.actors")
    monkeypatch.setattr(root, "handlers", [])
    log(logger, logging.WARNING, "member_down", peer="b")
    log(logger, logging.ERROR, "actor_crashed", actor="x")
    assert capsys.readouterr().err == "actor_crashed actor=x\n"
    for configured in (root, logger):
        with monkeypatch.context() as patch:
            patch.setattr(configured, "handlers", [logging.NullHandler()])
            log(logger, logging.ERROR, "actor_crashed", actor="x")
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize("error", [ValueError, GeneratorExit])
def test_a_value_whose_text_raises_is_named_by_its_class(error, caplog):
    class Hook:
        def __repr__(self):
            raise error

    log(logging.getLogger("clusterkit"), logging.ERROR, "failed", hook=Hook())
    text = f"failed hook='Hook (its text raised {error.__name__})'"
    assert caplog.messages == [text]
