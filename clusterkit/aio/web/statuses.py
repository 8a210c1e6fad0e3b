"""`ERRORS`: the errors of a call as HTTP statuses.

The browser gets the text of a `Rejected`, which was written for the caller. The text of
any other error names nodes, addresses or tables, and only goes to the log.
"""

from __future__ import annotations

import logging
from inspect import isawaitable
from typing import TYPE_CHECKING, Any, Final, NoReturn

from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException, WebSocketException
from starlette.responses import JSONResponse
from starlette.websockets import WebSocket, WebSocketState

from clusterkit import errors
from clusterkit.errors import ClusterError, Rejected
from clusterkit.errors.refused_input import SIZE, limit_of, rule_of
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from starlette.requests import HTTPConnection

logger = logging.getLogger("clusterkit.bridge")

PENDING: Final = 202
NOT_FOUND: Final = 404
CONFLICT: Final = 409
TOO_LARGE: Final = 413
INVALID: Final = 422  # FastAPI's status for an invalid parameter
TASK_FAILED: Final = 424
NO_EFFECT: Final = 503
MAY_HAVE_EFFECT: Final = 504

CLOSE_CODES: Final = 4000
"""A WebSocket's close code is this plus the HTTP status, in RFC 6455's private range."""

_STATUSES: Final[dict[type[ClusterError], int]] = {
    Rejected: CONFLICT,
    errors.NoSuchRun: NOT_FOUND,
    errors.BadCursor: INVALID,
    errors.KeyReused: INVALID,
    errors.StepFailed: TASK_FAILED,
    errors.LockTimeout: NO_EFFECT,
    errors.MailboxFull: NO_EFFECT,
    errors.Moved: NO_EFFECT,
    errors.NewerState: NO_EFFECT,
    errors.NodeUnknown: NO_EFFECT,
    errors.NoSuchActor: NO_EFFECT,
    errors.OutboxFull: NO_EFFECT,
    errors.ActorDown: MAY_HAVE_EFFECT,
    errors.StreamTimeout: MAY_HAVE_EFFECT,
    # Unless their `outcome` is known:
    errors.CallTimeout: MAY_HAVE_EFFECT,
    errors.NodeDown: MAY_HAVE_EFFECT,
    errors.NotSaved: MAY_HAVE_EFFECT,
    errors.StoreDown: MAY_HAVE_EFFECT,
}

_MAY_HAVE_LIMIT: Final = errors.ConfigError, errors.EncodeError, errors.MessageTooLarge

_DETAILS: Final = {
    NOT_FOUND: "this run is not known, or its result has expired",
    INVALID: "this Idempotency-Key was used for another request; use a new one",
    TASK_FAILED: "the task has failed, or was cancelled",
    NO_EFFECT: "the service is not available; try again",
    MAY_HAVE_EFFECT: "there was no answer; the request may have taken effect",
}


def status_of(error: BaseException) -> int:
    """Return the status for an error; 500 for a mistake in the program."""
    if (
        isinstance(error, errors.RemoteFault)
        and error.type == errors.StoreDown.__name__
    ):
        return MAY_HAVE_EFFECT  # from the start of an entity, or from within a handler
    if limit := limit_of(error):
        return TOO_LARGE if limit == SIZE else INVALID
    status = next((s for cls, s in _STATUSES.items() if isinstance(error, cls)), 500)
    if isinstance(error, Rejected):
        own = getattr(error, "http_status", status)
        return own if isinstance(own, int) and 400 <= own <= 599 else status
    outcome = getattr(error, "outcome", "unknown")
    if status == MAY_HAVE_EFFECT and outcome != "unknown":
        return PENDING if outcome == "pending" else NO_EFFECT
    return status


def log_failure(connection: HTTPConnection, error: BaseException) -> None:
    """Log the text of an error that the browser does not get."""
    if getattr(error, "outcome", None) == "not run":
        return  # there are thousands, and the overloaded node logs their number
    path, status = connection.scope["path"], status_of(error)
    log(
        logger, logging.WARNING, "request_failed", path=path, status=status, error=error
    )


async def refuse(connection: HTTPConnection, detail: str) -> NoReturn:
    """Reject invalid input with the status 422, or with the close code 4422."""
    if not isinstance(connection, WebSocket):
        raise HTTPException(INVALID, detail) from None
    await _accept(connection)
    raise WebSocketException(CLOSE_CODES + INVALID) from None


async def _respond(connection: HTTPConnection, error: ClusterError) -> Any:
    status = status_of(error)
    if isinstance(error, errors.TaskRunning):  # its text is for the programmer
        detail = "an earlier request is still being worked on"
    elif status == PENDING:
        detail = "the task has no result yet; ask again"
    elif isinstance(error, errors.BadCursor):
        detail = "the cursor does not fit this query; begin at the first page"
    elif isinstance(error, Rejected):
        detail = str(error).removeprefix(f"{error.to} {error.event}: ")
    elif limit_of(error):
        detail = rule_of(error) or "a value of the request is too large, or not allowed"
        log_failure(connection, error)
    elif status not in _DETAILS:
        return await _pass_on(connection, error)
    else:
        detail = _DETAILS[status]
        log_failure(connection, error)
    if isinstance(connection, WebSocket):
        await _close(connection, error)
        return None
    headers = {"retry-after": "1"} if status in (NO_EFFECT, PENDING) else None
    return JSONResponse({"detail": detail, "code": error.code}, status, headers)


async def _pass_on(connection: HTTPConnection, error: ClusterError) -> Any:
    """Leave a crash to the framework, or to the application's handler for a base class."""
    handlers, _ = connection.scope.get("starlette.exception_handlers", ({}, {}))
    for cls in type(error).__mro__:
        if (handler := handlers.get(cls, _respond)) is not _respond:
            # A plain function may block. An async one only returns its coroutine.
            response = await run_in_threadpool(handler, connection, error)
            return await response if isawaitable(response) else response
    raise error


async def _accept(socket: WebSocket) -> None:
    """Accept a WebSocket before closing it: a page cannot see why a handshake failed."""
    if socket.application_state is WebSocketState.CONNECTING:
        await socket.accept()


async def _close(socket: WebSocket, error: ClusterError) -> None:
    await _accept(socket)
    if is_open(socket):
        await socket.close(*close_frame(error))


def close_frame(error: ClusterError) -> tuple[int, str]:
    """Return the close code for an error, and the reason, which may have 123 bytes."""
    reason = error.code.encode()[:123].decode(errors="ignore")
    return CLOSE_CODES + status_of(error), reason


def is_open(socket: WebSocket) -> bool:
    """Return whether a WebSocket is accepted, and neither end is known to have closed it."""
    return socket.application_state is socket.client_state is WebSocketState.CONNECTED


ERRORS: Final[dict[Any, Any]] = dict.fromkeys(
    [*_STATUSES, *_MAY_HAVE_LIMIT, errors.RemoteFault], _respond
)
"""Exception handlers that answer the errors of calls with HTTP statuses.

    app = FastAPI(exception_handlers=web.ERRORS)

The body is `{"detail": …, "code": …}`, with the `code` of the error.

- 202, with `Retry-After`: `ref.within(…).result(…)` has found no result yet.
- 404: `NoSuchEntity` and `NoSuchRun`.
- 409: `Rejected`, unless its class has another `http_status`.
- 413: the arguments of a call, a state or an entry of a log would be too large. An answer
  that is too large gets 500.
- 422: `KeyReused`, `BadCursor`, and a value past another limit, in the view or in the
  handler: an integer that is too large, too deep nesting, a lone surrogate, a key that is
  not valid, a duration, metadata, or the bounds of a page. The refusals of `entity` and
  `idempotent` have no `code`.
- 424: `StepFailed`, from the `result` of a task that has failed or was cancelled.
- 503, with `Retry-After`: the call has had no effect. These errors are `MailboxFull`,
  `OutboxFull`, `NoSuchActor`, `NodeUnknown`, `Moved`, `NewerState` and `LockTimeout`. So
  are `CallTimeout`, `NodeDown`, `NotSaved` and `StoreDown` if their `outcome` is known, as
  for a call that an overloaded actor has refused.
- 504: the call may have taken effect. These errors are `StreamTimeout`, `ActorDown`, and
  any with the `outcome` `"unknown"`. So is a `RemoteFault` of the type `StoreDown`, as when
  an entity cannot load.

Other errors stay with the framework, which answers 500. A status describes only the call
that has failed. Earlier calls of the same view may have taken effect.

The `detail` of a `Rejected` is its message, except that `TaskRunning` has a fixed text. The
messages of other errors name nodes and addresses, so they go to the log as
`request_failed`.

To answer an error yourself, write `web.ERRORS | {CallTimeout: too_slow}`.

The refusals of an overloaded actor are not logged as `request_failed`. If a handler
raises your own subclass of `Rejected`, import that class in the web process, too. Otherwise
its `http_status` does not apply.

In a 422 from clusterkit, `detail` is a string, while in FastAPI's own it is a list. The
OpenAPI schema describes both forms only after `lifespan` has started. So generate a
client from the schema of the running application.
"""
