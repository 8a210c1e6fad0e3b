"""`using`: posts that commit with the transaction of an application on threads."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Generic, ParamSpec, TypeVar, cast

from clusterkit.blocking import by_need
from clusterkit.names import TABLE_PREFIX
from clusterkit.transactions.drivers import execute

if TYPE_CHECKING:
    from collections.abc import Mapping
    from uuid import UUID

    from clusterkit.actors.durable import DurableEntity
    from clusterkit.actors.handlers import Postable
    from clusterkit.transactions.post_insert import PostSource

P = ParamSpec("P")
R = TypeVar("R")
D = TypeVar("D", bound="DurableEntity[Any]")
D_co = TypeVar("D_co", bound="DurableEntity[Any]", covariant=True)


def using(
    db: object,
    /,
    *,
    prefix: str = TABLE_PREFIX,
    schema: str | None = None,
    metadata: Mapping[str, str] | None = None,
) -> BlockingTransaction:
    """Post to durable entities in a transaction of your own; see `aio.using`.

        with transaction.atomic():
            user = User.objects.create(username=name)
            blocking.using(connection).entity(Trial, user.id).post(Trial.begin)

    `db` is a `Session`, `scoped_session` or `Connection` of SQLAlchemy, a connection of
    Django, or a connection of psycopg, psycopg2 or sqlite3.
    """
    source = by_need.post_insert.PostSource(
        db, prefix, schema, metadata, is_async=False
    )
    return BlockingTransaction(source)


class BlockingTransaction:
    """The transaction of an application, as `blocking.using` returns it."""

    def __init__(self, source: PostSource) -> None:
        self._source = source

    def __repr__(self) -> str:
        return f"<BlockingTransaction of {type(self._source.db).__name__}>"

    def entity(self, cls: type[D], key: str | int | UUID) -> BlockingTransactionRef[D]:
        """Return a reference whose posts join it; see `AioTransaction.entity`."""
        return BlockingTransactionRef(self._source, cls, key)


class BlockingTransactionRef(Generic[D_co]):
    """A reference to a durable entity that posts in the transaction of an application."""

    def __init__(self, source: PostSource, cls: type[D_co], key: object) -> None:
        self._source, self._cls = source, cls
        self._name = by_need.post_insert.receiver_name(cls, key)

    def __repr__(self) -> str:
        return f"<BlockingTransactionRef {self._name}>"

    def post(
        self: BlockingTransactionRef[D],
        handler: Postable[D, P, R],
        /,
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> R:
        """Insert a message in the transaction; see `AioTransactionRef.post`."""
        source, make = self._source, by_need.post_insert.PostInsert
        insert = make(source, self._cls, self._name, handler, args, kwargs)
        execute(source.db, insert)
        return cast("R", insert.run_key)
