"""Marks an error that an input has caused by passing a limit, so that HTTP gets a 4xx.

Such an error has the same class as one for a mistake in the program, and programs rely on
these classes. So the check of an input marks its error, and a Fault carries the mark to the
caller. An input is an argument, or a value to be stored. The error for an answer or for a
wrong type has no mark.
"""

from datetime import timedelta
from typing import Final, TypeVar

from clusterkit.errors.config_errors import ConfigError

SIZE: Final = "size"
"""The limit on the bytes or entries of a message, or of a stored value."""

RANGE: Final = "range"
"""Any other limit, as on a number, a duration, a key, or the depth of nesting."""

E = TypeVar("E", bound=BaseException)


def past_limit(error: E, limit: object = RANGE, *, rule: str | None = None) -> E:
    """Mark an error with `SIZE` or `RANGE`, and return it. Other values mark nothing.

    A `rule` names the parameter and what it allows. Browsers get it, so it must not have
    the value or a name of the program. A Fault does not carry it.
    """
    if limit in (SIZE, RANGE):
        vars(error).update(_clusterkit_limit=limit, _clusterkit_rule=rule)
    return error


def limit_of(error: BaseException) -> str | None:
    """Return the mark of an error, if it has one."""
    return vars(error).get("_clusterkit_limit")


def rule_of(error: BaseException) -> str | None:
    """Return the rule in the mark of an error, if it has one."""
    return vars(error).get("_clusterkit_rule")


def out_of_range(text: str, value: object, *, rule: str | None = None) -> ConfigError:
    """Return the error for a refused number or duration; no mark for another type."""
    is_number = isinstance(value, (int, float, timedelta)) and type(value) is not bool
    return past_limit(ConfigError(text), RANGE if is_number else None, rule=rule)
