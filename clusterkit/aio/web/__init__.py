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

Modules:
    `app_lifespan.py` starts and stops the node. `dependencies.py` gives a view its node
    or entity, and reads or demands the header `Idempotency-Key`. `statuses.py` maps each
    error to a status, a body, `Retry-After` and a close code, and logs `request_failed`.
    `NoSuchEntity` has its own status, in `errors/call_errors.py`. `openapi.py` adds our
    422 to the schema.

    `event_stream.py` sends server-sent events, with their headers, pings and retry time.
    `websocket.py` is `send_events`, with the close codes that stand for no error of a
    call. For both, `messages.py` has an update's JSON and the timeout for a slow browser,
    and logs `browser_stalled` and `event_not_json`. `shutdown.py` notices that the server
    stops.
"""

from clusterkit.errors import not_installed

try:
    from clusterkit.aio.web.app_lifespan import lifespan as lifespan
    from clusterkit.aio.web.dependencies import (
        Node as Node,
        entity as entity,
        idempotent as idempotent,
    )
    from clusterkit.aio.web.event_stream import EventStream as EventStream
    from clusterkit.aio.web.statuses import ERRORS as ERRORS
    from clusterkit.aio.web.websocket import send_events as send_events
except ModuleNotFoundError as error:
    if error.name not in ("starlette", "pydantic_core"):
        raise
    raise not_installed(__name__, error.name.removesuffix("_core")) from None
