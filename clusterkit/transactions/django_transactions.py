"""Django's part in `ExactlyOnce` and in posts with `using`.

Django is imported only after the application has passed one of its connections.
"""

from __future__ import annotations

from contextlib import contextmanager
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

DJANGO: Final = (
    "django.db.backends.base.base.BaseDatabaseWrapper",
    "django.utils.connection.ConnectionProxy",
)


@contextmanager
def own_transaction(alias: str) -> Iterator[Any]:
    """Yield this thread's connection for an alias, in a transaction that the block ends."""
    db = import_module("django.db").connections[alias]
    atomic = import_module("django.db.transaction").atomic
    try:
        if not db.in_atomic_block and not db.get_autocommit():
            db.set_autocommit(True)  # or `atomic` would not commit
        with atomic(using=alias, durable=True):
            yield db
    finally:
        if not db.in_atomic_block:  # in a simulation, this is the thread of the test
            db.close()  # no request ends in this thread, so nothing else would


def prepare_post(db: Any) -> tuple[Any, str]:
    """Return the driver's connection, and the remedy if it is in autocommit mode."""
    db.ensure_connection()
    return db.connection, "post inside `with transaction.atomic():`"
