"""Entities and their feeds in an application of FastAPI or Starlette.

    from clusterkit.aio import web

    app = FastAPI(
        lifespan=web.lifespan("web-{host}-{pid}", nodes=["hub@10.0.0.5:7022"]),
        exception_handlers=web.ERRORS,
    )

    @app.get("/chats/{key}/events", response_class=web.EventStream)
    async def events(
        chat: Annotated[ActorRef[Chat], Depends(web.entity(Chat))],
    ) -> web.EventStream:
        return web.EventStream(chat, Chat.events)

It needs Starlette and pydantic, which FastAPI brings along, and a server on asyncio.
"""

from clusterkit.errors import not_installed

try:
    from clusterkit.aio.web.app_lifespan import lifespan as lifespan
    from clusterkit.aio.web.dependencies import (
        Node as Node,
        entity as entity,
        idempotent as idempotent,
        pool as pool,
    )
    from clusterkit.aio.web.event_stream import EventStream as EventStream
    from clusterkit.aio.web.statuses import ERRORS as ERRORS
    from clusterkit.aio.web.websocket import send_events as send_events
except ModuleNotFoundError as error:
    if error.name not in ("starlette", "pydantic", "pydantic_core"):
        raise
    raise not_installed(__name__, error.name.removesuffix("_core")) from None
