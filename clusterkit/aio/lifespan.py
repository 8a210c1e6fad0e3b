"""`with_node`: a node for ASGI applications that have no lifespan of their own."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec

from clusterkit.aio.creation import create_cluster
from clusterkit.bridge.creation import arrive

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from contextlib import AbstractAsyncContextManager
    from typing import TypeAlias

    from clusterkit.aio.node import AioNode

    Application: TypeAlias = Callable[[Any, Any, Any], Awaitable[None]]

P = ParamSpec("P")


def _made_with(
    create: Callable[P, AbstractAsyncContextManager[AioNode]],
) -> Callable[Concatenate[Application, P], Application]:
    """Return a function that takes an application and the arguments of `create`."""

    def with_node(
        application: Application, /, *args: P.args, **options: P.kwargs
    ) -> Application:
        """Return an ASGI application that runs a node while its server runs.

            application = aio.with_node(get_asgi_application(), "web-{random}", port=0)

        An async view of Django gets the node as `request.scope["state"]["node"]`. The
        server takes requests when the node knows its cluster, or has reached none of it.

        Args:
            application: The application, such as that of Django.
            args: The arguments of `create_cluster`.
            options: Its options.
        """

        async def served(scope: Any, receive: Any, send: Any) -> None:
            if scope["type"] != "lifespan":
                await application(scope, receive, send)
                return
            await receive()  # the request to start
            stage = "startup"
            try:
                async with create(*args, **options) as node:
                    # The application has no place of its own to wait for the cluster.
                    await node._bridge.run(arrive, node._bridge.node)  # noqa: SLF001
                    scope["state"]["node"] = node
                    await send({"type": "lifespan.startup.complete"})
                    stage = "shutdown"
                    await receive()  # the request to end
            except Exception as error:
                await send({"type": f"lifespan.{stage}.failed", "message": repr(error)})
                raise
            await send({"type": "lifespan.shutdown.complete"})

        return served

    return with_node


with_node = _made_with(create_cluster)
