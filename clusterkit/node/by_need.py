"""The one place where the core imports the optional parts, each at its first use.

`by_need.search` imports the module with that name in `_MODULES`. A node with a store or
entities imports `parts` at its start, and with it the code that they need to run. Any other
node imports a module only for a feed, or for a method or a command of an optional part.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Final

_MODULES: Final = {
    "claims": "locks.claim_registry",
    "commands": "optional.commands.dispatch",
    "deletion": "inspection.deletion",
    "feeds": "feeds.subscriber_connection",
    "jobs": "locks.jobs.registry",
    "log_read": "inspection.logs.read",
    "parts": "optional.parts",
    "query": "inspection.query",
    "receiver": "inspection.receiver",
    "results": "inspection.tasks.results",
    "search": "inspection.search",
    "store": "store.store",
}


def load(name: str) -> object:
    """Import a module, unless that has happened, and return it."""
    if name not in _MODULES:
        raise AttributeError(name)
    return import_module(f"clusterkit.{_MODULES[name]}")


if TYPE_CHECKING:
    from clusterkit.feeds import subscriber_connection as feeds
    from clusterkit.inspection import deletion, query, receiver, search
    from clusterkit.inspection.logs import read as log_read
    from clusterkit.inspection.tasks import results
    from clusterkit.locks import claim_registry as claims
    from clusterkit.locks.jobs import registry as jobs
    from clusterkit.optional import parts
    from clusterkit.optional.commands import dispatch as commands
    from clusterkit.store import store

    __all__ = ["claims", "commands", "deletion", "feeds", "jobs", "load", "log_read"]
    __all__ += ["parts", "query", "receiver", "results", "search", "store"]
else:
    __getattr__ = load
