"""`Config` refuses invalid values when it is created."""

from __future__ import annotations

from dataclasses import fields
from math import inf, nan

import pytest

from clusterkit.config import MAX_MESSAGE, MIN_MESSAGE, Config
from clusterkit.errors import ConfigError

COUNTS = [field.name for field in fields(Config) if field.type == "int"]
TIMES = [field.name for field in fields(Config) if field.type == "float"]


CHOICES = ("outbox_policy", "mailbox_policy", "detector", "phi_form")
SWITCHES = ("check_arguments", "busy_poll", "show_values", "roster")


def test_every_field_is_a_count_a_time_a_choice_or_a_switch():
    names = {field.name for field in fields(Config)}
    assert {*COUNTS, *TIMES, *CHOICES, *SWITCHES} == names


@pytest.mark.parametrize("name", COUNTS)
def test_a_count_must_be_a_whole_number_above_0(name):
    for value in (0, -1, 1.5, 8192.0, inf, nan, "1", None, True):
        with pytest.raises(ConfigError, match=name):
            Config(**{name: value})


@pytest.mark.parametrize("name", TIMES)
def test_a_time_must_be_a_number_above_0(name):
    for value in (0, -1.0, nan, "1", None, True):
        with pytest.raises(ConfigError, match=name):
            Config(**{name: value})


@pytest.mark.parametrize("name", TIMES)
def test_a_time_too_large_for_a_float_is_refused(name):
    with pytest.raises(ConfigError, match=name):
        Config(**{name: 10**400})


def test_a_time_may_be_an_integer_or_infinite():
    assert Config(call_timeout=3, idle_close=inf).call_timeout == 3


@pytest.mark.parametrize("value", [8, MIN_MESSAGE - 1, MAX_MESSAGE + 1])
def test_max_message_outside_its_limits_is_refused(value):
    with pytest.raises(ConfigError, match="max_message"):
        Config(max_message=value)


@pytest.mark.parametrize("value", [MIN_MESSAGE, MAX_MESSAGE])
def test_max_message_may_equal_its_limits(value):
    assert Config(max_message=value).max_message == value


@pytest.mark.parametrize(
    "pauses",
    [
        {"backoff_first": 0.4},
        {"backoff_cap": 6.0},
        {"backoff_long_cap": 0.2},
    ],
)
def test_backoff_pauses_must_not_decrease(pauses):
    with pytest.raises(ConfigError, match="backoff_first"):
        Config(**pauses)


@pytest.mark.parametrize("dead_after", [0.5, 1.0, 1.99])
def test_dead_after_must_be_at_least_twice_ping_after(dead_after):
    with pytest.raises(ConfigError, match="ping_after"):
        Config(ping_after=1.0, dead_after=dead_after)


@pytest.mark.parametrize("name", CHOICES)
def test_an_unknown_choice_is_refused(name):
    with pytest.raises(ConfigError, match=f"{name}.*'never'"):
        Config(**{name: "never"})


@pytest.mark.parametrize("value", [0.99, 100.1, inf])
def test_phi_threshold_outside_its_limits_is_refused(value):
    with pytest.raises(ConfigError, match="phi_threshold"):
        Config(phi_threshold=value)
