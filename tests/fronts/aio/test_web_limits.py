"""A value past a limit gets a 4xx, in the form that OpenAPI describes."""

import json
import subprocess
import sys
from contextlib import AsyncExitStack
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Annotated, Any

import pytest
from fastapi import Depends, FastAPI
from starlette.responses import JSONResponse

from clusterkit import ActorRef, Config, Log, Middleware, aio, call
from clusterkit.aio import web
from clusterkit.durable import logs
from clusterkit.errors import ClusterError, ConfigError, EncodeError, KeyReused
from clusterkit.values.rows import row

from .asgi import serving
from .running import COOKIE, HERE, on_asyncio

MIB = 1024 * 1024


@dataclass
class Sheet:
    value: Any = None
    at: datetime | None = None


class Note(aio.DurableEntity[Sheet], kind="note"):
    history = Log(str)

    @call
    def put(self, value: Sheet | Any) -> None:
        self.state.value = value

    @call
    def append(self, text: str, times: int = 1) -> None:
        for _ in range(times):
            self.history.append(text)

    @call
    def date(self, hours: int) -> None:
        self.state.at = datetime.min.replace(tzinfo=timezone(timedelta(hours=hours)))

    @call
    async def page(self, limit: int) -> None:
        await self.history.read(limit=limit)

    @call
    def answer(self, digits: int) -> int:
        return 10**digits

    @call
    def text(self, length: int) -> str:
        return "x" * length

    @call
    async def later(self, after: Any) -> None:
        await self.remind("later", after=after)

    def handle_reminder(self, reminder) -> None:
        pass


class Tagger(Middleware):
    def outgoing(self, message):
        if message.event == "text" and message.args[0] == 9999:
            message.metadata["tag"] = "x" * 9999


def nested(levels):
    return json.loads("[" * levels + "]" * levels)


USES = [
    (200, lambda node, note: note.call(Note.put, 1)),
    (413, lambda node, note: note.call(Note.put, "x" * 3 * MIB)),
    (413, lambda node, note: note.post(Note.put, "x" * 3 * MIB)),
    (413, lambda node, note: note.call(Note.put, "x" * 2000)),
    (413, lambda node, note: note.call(Note.append, "x" * MIB)),
    (413, lambda node, note: note.call(Note.append, "x", 11)),
    (422, lambda node, note: note.call(Note.put, {"n": 2**70})),
    (422, lambda node, note: note.call(Note.put, nested(100))),
    (422, lambda node, note: note.call(Note.put, nested(64))),
    (422, lambda node, note: note.call(Note.put, [["\ud800"]])),
    (422, lambda node, note: note.call(Note.date, 5)),
    (422, lambda node, note: note.call(Note.page, 5000)),
    (422, lambda node, note: note.read(Note.history, limit=0)),
    (422, lambda node, note: note.read(Note.history, after=-1)),
    (422, lambda node, note: note.idempotent("x" * 513)),
    (422, lambda node, note: note.idempotent("")),
    (422, lambda node, note: node.entity(Note, "x" * 999).call(Note.put, 1)),
    (422, lambda node, note: node.keys(Note, limit=5000)),
    (422, lambda node, note: node.keys(Note, prefix="\0")),
    (422, lambda node, note: node.keys(Note, prefix="x" * 9999)),
    (422, lambda node, note: note.call(Note.put, Sheet({2**70: 1}))),
    (422, lambda node, note: note.call(Note.put, Sheet([2**70]))),
    (422, lambda node, note: note.call(Note.put, Sheet("\ud800"))),
    (422, lambda node, note: note.call(Note.later, -1)),
    (422, lambda node, note: note.call(Note.later, timedelta.max)),
    (422, lambda node, note: note.idempotent("k").call(Note.later, 1e300)),
    (422, lambda node, note: note.within(-1).call(Note.put, 1)),
    (422, lambda node, note: note.call(Note.text, 9999)),  # see `Tagger`
    # These are mistakes in the program.
    (500, lambda node, note: note.call(Note.text, 3 * MIB)),
    (500, lambda node, note: note.call(Note.later, "soon")),
    (500, lambda node, note: note.call(Note.put, object())),
    (500, lambda node, note: note.call(Note.put, b"not JSON")),
    (500, lambda node, note: note.call(Note.answer, 30)),
    (500, lambda node, note: note.read(Note.history, limit="5")),
]


def site_of(lifespan):
    app = FastAPI(lifespan=lifespan, exception_handlers=web.ERRORS)

    @app.get("/{key}/{n}")
    async def use(
        node: web.Node,
        note: Annotated[ActorRef[Note], Depends(web.entity(Note))],
        n: int,
    ) -> None:
        await USES[n][1](node, note)

    return app


@pytest.mark.parametrize("side", ["client", "node"])
@on_asyncio
async def test_each_limit_has_its_status(tmp_path, monkeypatch, side):
    monkeypatch.setattr(row, "MAX_ROW", 1000)
    monkeypatch.setattr(logs, "MAX_APPENDS", 10)
    options = {"store": tmp_path / "app.db", "config": Config(max_message=2 * MIB)}
    tags = {"middleware": [Tagger()]}
    async with AsyncExitStack() as stack:
        lifespan = web.lifespan("one", **HERE, entities=[Note], **options, **tags)
        site = await stack.enter_async_context(serving(site_of(lifespan)))
        if side == "client":
            lifespan = web.lifespan(
                "web", nodes=[site.node.address], cookie=COOKIE, **tags
            )
            site = await stack.enter_async_context(serving(site_of(lifespan)))
        answers = [await site.http.get(f"/{n}/{n}") for n in range(len(USES))]
        refused = await site.http.get(f"/{'k' * 999}/0")
    assert dict(enumerate(answer.status_code for answer in answers)) == dict(
        enumerate(status for status, _ in USES)
    )
    assert refused.status_code == 422
    for answer in [refused, *answers]:
        if answer.status_code == 422:
            assert type(answer.json()["detail"]) is str
    details = {a.json()["detail"] for a in answers if a.status_code == 422}
    assert details >= {
        "limit must be a whole number from 1 to 1,000",
        "after must be the number of an entry, 0 or None",
        "a key must have 1 to 128 bytes of UTF-8, without control characters",
        "an idempotency key must not be empty",
    }
    assert not any("xxx" in detail or "5000" in detail for detail in details)


@on_asyncio
async def test_other_errors_reach_the_handlers_for_their_base_classes():
    async def on_cluster_error(request, error):
        return JSONResponse(None, 501)

    own = {
        ClusterError: on_cluster_error,
        EncodeError: lambda request, error: JSONResponse(None, 502),
    }
    app = FastAPI(exception_handlers=web.ERRORS | own)
    raised = [ConfigError("no store"), EncodeError("no type"), KeyReused("again")]

    @app.get("/{n}")
    async def fail(n: int) -> None:
        raise raised[n]

    async with serving(app) as site:
        answers = [await site.http.get(f"/{n}") for n in range(3)]
    assert [answer.status_code for answer in answers] == [501, 502, 422]


@on_asyncio
async def test_openapi_describes_both_bodies_of_a_422():
    app, mounted = site_of(web.lifespan("one", **HERE)), site_of(None)
    app.mount("/v2", mounted)
    for _ in range(2):
        async with serving(app):
            for one in app, mounted:
                schema = one.openapi()["components"]["schemas"]["HTTPValidationError"]
                forms = schema["properties"]["detail"]["anyOf"]
                assert [form["type"] for form in forms] == ["array", "string"]


def test_openapi_describes_an_event_stream():
    app = FastAPI()
    app.get("/", response_class=web.EventStream)(lambda: None)
    described = app.openapi()["paths"]["/"]["get"]["responses"]["200"]
    assert list(described["content"]) == ["text/event-stream"]


@pytest.mark.parametrize(
    ("before", "parameters"),
    [
        ("", "connection entity_key"),
        ("sys.modules['fastapi'] = None", "connection solved"),
    ],
    ids=["fastapi is imported later", "fastapi is not installed"],
)
def test_a_dependency_needs_no_earlier_import_of_fastapi(before, parameters):
    program = f"""import inspect, sys
{before}
from clusterkit import aio
from clusterkit.aio import web
class Cart(aio.Entity, kind="cart"): pass
print(*inspect.signature(web.entity(Cart)).parameters)"""
    output = subprocess.check_output([sys.executable, "-c", program], text=True)
    assert output.strip() == parameters
