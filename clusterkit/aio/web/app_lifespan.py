"""`lifespan`: a client or node for as long as an application runs."""

from __future__ import annotations

from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, ParamSpec, Protocol, overload

from clusterkit.aio.asgi_middleware import when_connected
from clusterkit.aio.creation import create_client, create_cluster
from clusterkit.aio.web.shutdown import server_shutdown

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable
    from contextlib import AbstractAsyncContextManager
    from typing import TypeAlias

    Lifespan: TypeAlias = Callable[[Any], AbstractAsyncContextManager[dict[str, Any]]]
    from collections.abc import Callable

C = ParamSpec("C")
N = ParamSpec("N")


class _Lifespans(Protocol[C, N]):
    """Takes the arguments of a client, or those of a node."""

    @overload
    def __call__(self, *args: C.args, **options: C.kwargs) -> Lifespan: ...
    @overload
    def __call__(self, *args: N.args, **options: N.kwargs) -> Lifespan: ...


def _with_signatures_of(
    client: Callable[C, Any], node: Callable[N, Any]
) -> _Lifespans[C, N]:
    """Return a function that takes the arguments of `client` or of `node`."""

    def lifespan(*args: Any, **options: Any) -> Lifespan:
        """Return a lifespan that runs a client or a node while the server runs.

        With the option `nodes`, it runs a client of the cluster at these addresses:

            app = FastAPI(lifespan=web.lifespan("web-{host}-{pid}", nodes=[HUB]))

        Otherwise it runs a node, which can host entities in the server's process:

            app = FastAPI(lifespan=web.lifespan("one", entities=[Cart], store="app.db"))

        A view gets the client or node as `request.state.node`. The server takes requests
        as soon as the client or node has reached its cluster, or has failed to. In a
        lifespan of your own, write:

            async with web.lifespan("one", entities=[partial(Cart, pool)])(app) as state:
                yield state

        Open that `pool` first, so that the actors can still use it during the shutdown.
        Views without `async` run in threads, so they make their calls through
        `node.blocking`.

        **Several processes.** uvicorn's `--workers` gives all processes the same
        settings. That suits clients. It also suits hosts that find each other in their
        store, with the name `web-{host}-{random}` and `port=0`. Those are the hosts of a
        class with a durable task, of a `StatefulEntity`, or of an `Entity` with `dump`.
        On several machines, also pass `host="0.0.0.0"`, and let the machines reach each
        other on all ports. Any other host needs a name, a port and seeds of its own.

        **uvicorn under overload.** If your handlers compute a lot, run uvicorn with
        `--loop asyncio`. A busy uvloop accepts new connections slowly, so they queue
        where the node cannot refuse them, and the answers come too late.
        `--limit-concurrency` does not help there, and a proxy that keeps its connections
        open helps only under mild overload. A short `--backlog` does help. But then the
        clients that are not served get no 503, so they wait for their own timeouts.

        **A browser that goes away** does not cancel its view under uvicorn. To end a long
        call, run it as an asyncio task, and cancel that task when
        `request.is_disconnected()` returns true.

        **Locks.** Write a dependency that takes a lock with `async def`. With a plain
        `def`, each waiting request occupies a thread, and the view cannot re-enter the
        lock.

        Args:
            args: The arguments of `aio.create_client` if there is the option `nodes`,
                and otherwise those of `aio.create_cluster`.
            options: The keyword arguments of the same function.
        """
        create: Callable[..., Any] = client if "nodes" in options else node

        @asynccontextmanager
        async def run(app: object) -> AsyncIterator[dict[str, Any]]:
            _extend_openapi(app)
            async with when_connected(create(*args, **options)) as facade:
                # Listen from the start, so that a stream that begins after the shutdown
                # signal also ends.
                with server_shutdown({}):
                    yield {"node": facade}

        return run

    return lifespan


lifespan = _with_signatures_of(create_client, create_cluster)


def _extend_openapi(app: Any) -> None:
    """Add the body of our status 422 to the schema of an application and its mounts.

    FastAPI says that its `detail` is a list of errors. Ours is text, and may have a `code`.
    """
    if hasattr(app, "openapi_schema") and not isinstance(app.openapi, _Extended):
        app.openapi = _Extended(app.openapi)
    for route in getattr(app, "routes", ()):
        _extend_openapi(getattr(route, "app", None))


class _Extended:
    """Takes the place of `FastAPI.openapi`, which FastAPI lets applications replace."""

    def __init__(self, openapi: Callable[[], dict[str, Any]]) -> None:
        self._openapi = openapi

    def __call__(self) -> dict[str, Any]:
        document = self._openapi()
        schemas = document.get("components", {}).get("schemas", {})
        fields = schemas.get("HTTPValidationError", {}).get("properties", {})
        if (detail := fields.get("detail", {})).get("type") == "array":
            fields["detail"] = {"anyOf": [detail, {"type": "string"}]}
            fields["code"] = {"title": "Code", "type": "string"}
        return document
