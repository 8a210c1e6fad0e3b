"""Checks of the class attributes that configure an actor.

They run when the class is created, so that a mistake shows at import, and again when an
actor starts, since an instance may have set its own values.
"""

from __future__ import annotations

from math import inf
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

from clusterkit.config import POLICIES
from clusterkit.errors import ConfigError
from clusterkit.names import to_seconds

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.actors.server import GenServer


RESTARTS: Final = ("permanent", "transient", "temporary")


def _in_seconds(value: Any) -> Any:
    """Return an intensity with seconds for each `timedelta`; other values as they are."""
    return tuple(map(to_seconds, value)) if isinstance(value, (tuple, list)) else value


def _is_intensity(value: Any) -> bool:
    match _in_seconds(value):
        case (int(most), int() | float() as seconds):
            return most >= 0 and seconds > 0
        case (int(most), int() | float() as seconds, int() | float() as pause):
            return most >= 0 and seconds > 0 and 0 < pause < inf
    return False


_CHECKS: Final[dict[str, tuple[Callable[[Any], bool], str]]] = {
    "restart": (
        lambda value: isinstance(value, str) and value in RESTARTS,
        "'permanent', 'transient' or 'temporary'",
    ),
    "mailbox": (
        lambda value: isinstance(value, int) and value >= 1,
        "a number of messages",
    ),
    "mailbox_policy": (
        lambda value: value is None or (isinstance(value, str) and value in POLICIES),
        "'wait', 'raise', 'drop_oldest', or None for the node's",
    ),
    "intensity": (
        _is_intensity,
        "(restarts, seconds) or (restarts, seconds, longest pause), as in (3, 5.0)",
    ),
}


settings_of: Final = attrgetter(*_CHECKS)
"""Returns the configuring attributes of an actor or its class, as a tuple."""


def has_settings(actor: GenServer, settings: tuple[Any, ...]) -> bool:
    """Return whether an actor has the very objects that `settings_of` has returned."""
    restart, mailbox, mailbox_policy, intensity = settings
    return (
        actor.restart is restart
        and actor.mailbox is mailbox
        and actor.mailbox_policy is mailbox_policy
        and actor.intensity is intensity
    )


def check_settings(actor: Any, cls: type[GenServer]) -> None:
    """Check the class attributes of an actor.

    Args:
        actor: The class, or an instance of it, which may have values of its own.
        cls: The class, for the error message.

    Raises:
        ConfigError: One of them is not valid; the message names it.
    """
    for name, (is_valid, must) in _CHECKS.items():
        value = getattr(actor, name)
        if not is_valid(value):
            raise ConfigError(
                f"{cls.__qualname__}.{name} must be {must}, not {value!r}"
            )


def setting(actor: GenServer, name: str) -> Any:
    """Return a configuring attribute of a running actor.

    The actor may use the name for its own data, such as the `intensity` of a lamp. If
    the value is not valid, the value of the class applies.
    """
    value = getattr(actor, name)
    return _in_seconds(value if _CHECKS[name][0](value) else getattr(type(actor), name))
