"""Which messages of an actor hold secrets, as its class says.

    class Accounts(GenServer):
        __clusterkit_secret__ = {"log_in"}  # or True, for all handlers

Traces and overviews then leave out arguments and the texts of errors.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.structured_logging import Confidential

if TYPE_CHECKING:
    from clusterkit.actors.server import GenServer


def is_secret(cls: type[GenServer], event: str | None) -> bool:
    """Return whether a class, or one of its bases, keeps an event secret.

    A mistake hides more, never less. If `__clusterkit_secret__` names anything but
    handlers, all events are secret. So is an event without a handler: its sender may have
    misspelt it.
    """
    handlers = cls._clusterkit_handlers
    for base in cls.__mro__:
        secret = vars(base).get("__clusterkit_secret__", False)
        if secret is False:
            continue
        if not isinstance(secret, (set, frozenset, tuple, list)) or event in secret:
            return True
        if not all(isinstance(n, str) and n in handlers for n in (event, *secret)):
            return True
    return False


def as_logged(
    error: BaseException, cls: type[GenServer] | None, event: str | None
) -> BaseException | Confidential:
    """Return the error of a message as `log` takes it, given the actor's class."""
    return Confidential(error) if cls is not None and is_secret(cls, event) else error
