"""`entity` and `idempotent`: FastAPI dependencies that give a view an entity reference."""

from __future__ import annotations

import re
import sys
from inspect import Parameter, Signature
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal, TypeVar, overload

from starlette.requests import HTTPConnection

from clusterkit.actors.durable import DurableEntity
from clusterkit.actors.entity import Entity
from clusterkit.aio.web.statuses import refuse
from clusterkit.errors import ConfigError
from clusterkit.names import entity_name
from clusterkit.runtime.addressing import kind_and_key

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from typing import TypeAlias

    from clusterkit.actors.ref import ActorRef, IdempotentRef

T = TypeVar("T")
K = TypeVar("K", bound=Entity)
D = TypeVar("D", bound=DurableEntity[Any])

if TYPE_CHECKING:
    Dependency: TypeAlias = Callable[[HTTPConnection], Awaitable[T]]

HEADER: Final = "Idempotency-Key"


def entity(cls: type[K], /, *, param: str = "key") -> Dependency[ActorRef[K]]:
    """Return a dependency that gives a view the entity that the path names.

        CartRef = Annotated[ActorRef[Cart], Depends(web.entity(Cart))]

        @app.post("/carts/{key}/{item}")
        async def add(cart: CartRef, item: str) -> None:
            await cart.call(Cart.add, item)

    In Starlette, write `await web.entity(Cart)(request)`. A key that is not valid gets
    the status 422. Nothing checks who may use the key: that is up to the view.

    Args:
        cls: The class of the entity, with a kind.
        param: The parameter of the path that holds the key.

    Raises:
        ConfigError: The class is not an `Entity` with a kind.
    """
    kind, _ = kind_and_key(cls, "")

    async def find(connection: HTTPConnection, **_: object) -> ActorRef[K]:
        node = connection.scope.get("state", {}).get("node")
        if node is None:
            raise ConfigError(
                "the request has no node: pass lifespan=web.lifespan(…) to the outermost "
                'application, or let your lifespan yield {"node": node}'
            )
        if param not in connection.path_params:
            raise ConfigError(
                f"the route has no {{{param}}} for the key of {cls.__name__}; add it to "
                f"the path, or write web.entity({cls.__name__}, param=…)"
            )
        key = str(connection.path_params[param])
        try:
            entity_name(kind, key)
        except ConfigError as error:
            await refuse(connection, str(error))
        ref: ActorRef[K] = node.entity(cls, key)
        return ref

    _declare(find, param)
    return find


@overload
def idempotent(
    cls: type[D], /, *, param: str = ..., required: Literal[True] = ...
) -> Dependency[IdempotentRef[D]]: ...
@overload
def idempotent(
    cls: type[D], /, *, param: str = ..., required: bool
) -> Dependency[IdempotentRef[D] | ActorRef[D]]: ...
def idempotent(
    cls: type[D], /, *, param: str = "key", required: bool = True
) -> Dependency[IdempotentRef[D] | ActorRef[D]]:
    """Return a dependency like `entity`, with the key of the header `Idempotency-Key`.

    A request that is repeated with the same header takes effect once, and gets the first
    answer; see `ActorRef.idempotent`. The header has 1 to 512 bytes, with or without
    quotes. One that is not valid gets the status 422.

    Args:
        cls: The class of the entity, with a kind.
        param: The parameter of the path that holds the key of the entity.
        required: Whether a request without the header gets 422, too. Otherwise its view
            gets the plain reference.

    Raises:
        ConfigError: The class is not a `DurableEntity` with a kind.
    """
    plain = entity(cls, param=param)
    if DurableEntity not in cls.__mro__:
        raise ConfigError(
            f"{cls.__name__} keeps no answers; let it inherit from DurableEntity, or "
            f"write web.entity({cls.__name__})"
        )

    async def find(
        connection: HTTPConnection, **_: object
    ) -> IdempotentRef[D] | ActorRef[D]:
        ref = await plain(connection)
        keys = {_unquoted(text) for text in connection.headers.getlist(HEADER)}
        if not keys and not required:
            return ref
        if len(keys) != 1:
            await refuse(connection, f"send one header {HEADER}, not {len(keys)}")
        try:
            return ref.idempotent(keys.pop())
        except ConfigError as error:
            await refuse(connection, str(error))

    _declare(find, param, needs_header=required)
    return find


def _unquoted(text: str) -> str:
    """Return the key in a header. The IETF's draft quotes it, and most clients do not."""
    quoted = text.startswith('"') and re.fullmatch(r'"((?:[^"\\]|\\["\\])*)"', text)
    return re.sub(r"\\(.)", r"\1", quoted[1]) if quoted else text


def _declare(dependency: Any, param: str, *, needs_header: bool | None = None) -> None:
    """Tell FastAPI what a dependency reads, so that OpenAPI lists it."""
    if (fastapi := sys.modules.get("fastapi")) is None:
        return
    # Not `str`, since a route such as `{key:int}` has converted it.
    path = fastapi.Path(alias=param, json_schema_extra={"type": "string"})
    parameters = [
        _parameter("connection", HTTPConnection),
        _parameter("entity_key", Annotated[Any, path]),
    ]
    if needs_header is not None:
        header = Annotated[str, fastapi.Header(alias=HEADER)]
        default = Parameter.empty if needs_header else None
        parameters.append(_parameter("idempotency_key", header, default))
    dependency.__signature__ = Signature(parameters)


def _parameter(name: str, annotation: Any, default: Any = Parameter.empty) -> Parameter:
    kind = Parameter.POSITIONAL_OR_KEYWORD
    return Parameter(name, kind, annotation=annotation, default=default)
