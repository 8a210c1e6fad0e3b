"""`aio.with_node`: applications with and without a lifespan, and servers without one."""

import asyncio
from contextlib import asynccontextmanager, suppress

import httpx
import pytest
from fastapi import FastAPI, Request

from clusterkit import GenServer, aio
from clusterkit.errors import ConfigError
from tests.fronts.aio.running import HERE, on_asyncio

STARTED, ENDED = "lifespan.startup.complete", "lifespan.shutdown.complete"


def wrapped(application, story, failures=()):
    """Return the application with a node whose start and end are in the story."""
    failures = list(failures)

    class Witness(GenServer):
        async def init(self):
            if failures:
                raise failures.pop()
            story.append("node starts")

        async def terminate(self, reason):
            story.append("node ends")

    return aio.with_node(application, "web", actors={"witness": Witness}, **HERE)


def api(story, fails=None):
    @asynccontextmanager
    async def lifespan(_):
        for step in ("startup", "shutdown"):
            if step == fails:
                raise LookupError(f"no {step}")
            story.append(step)
            if step == "startup":
                yield {"pool": "the pool"}

    application = FastAPI(lifespan=lifespan)

    @application.get("/")
    async def view(request: Request):
        return [
            await request.state.node.members.alive(),
            request.scope["state"].get("pool"),
        ]

    return application


async def get(application, state=None):
    async def served(scope, receive, send):
        await application(
            scope | ({"state": dict(state)} if state else {}), receive, send
        )

    async with httpx.AsyncClient(transport=httpx.ASGITransport(served)) as client:
        return (await client.get("http://localhost/")).json()


async def live(application, story, meanwhile=None, **scope):
    """Play the server's part of a lifespan; return the last message."""
    asked, sent = [], []

    async def receive():
        asked.append("shutdown" if asked else "startup")
        if asked[-1] == "shutdown" and meanwhile:
            story.append(await meanwhile())
        return {"type": f"lifespan.{asked[-1]}"}

    async def send(message):
        story.append(message["type"])
        sent.append(message)

    with suppress(LookupError):
        await application({"type": "lifespan", **scope}, receive, send)
    assert len(asked) <= 2
    return sent[-1]


@pytest.mark.parametrize("has_state", [True, False])
@on_asyncio
async def test_the_node_runs_around_the_lifespan_of_the_application(has_state):
    story, scope = [], {"state": {}} if has_state else {}

    async def plain(scope, receive, send):
        if scope["type"] == "http":
            return await api([])(scope, receive, send)
        return await api(story)(scope, receive, send)

    application = wrapped(plain, story)
    await live(
        application, story, lambda: get(application, scope.get("state")), **scope
    )
    answer = [["web"], "the pool" if has_state else None]
    assert story == [
        "node starts",
        "startup",
        STARTED,
        answer,
        "shutdown",
        "node ends",
        ENDED,
    ]


@pytest.mark.parametrize(
    ("step", "before"), [("startup", []), ("shutdown", ["startup", STARTED])]
)
@on_asyncio
async def test_the_server_learns_of_a_failed_lifespan_after_the_node_has_ended(
    step, before
):
    story = []
    last = await live(wrapped(api(story, fails=step), story), story, state={})
    assert story == ["node starts", *before, "node ends", f"lifespan.{step}.failed"]
    assert f"LookupError: no {step}" in last["message"]


@on_asyncio
async def test_the_application_does_not_start_without_its_node():
    story = []
    last = await live(wrapped(api(story), story, [LookupError("no disk")]), story)
    assert story == ["lifespan.startup.failed"]
    assert "no disk" in last["message"]


async def refuses(scope, receive, send):
    raise ValueError("only HTTP")


async def ignores(scope, receive, send):
    pass


async def takes_it_for_http(scope, receive, send):
    await receive()
    await send({"type": "http.response.start", "status": 200})


async def only_starts(scope, receive, send):
    await receive()
    await send({"type": STARTED})


@pytest.mark.parametrize(
    "application", [refuses, ignores, takes_it_for_http, only_starts]
)
@on_asyncio
async def test_an_application_needs_no_lifespan(application):
    story = []

    async def serving():
        return "serving"

    await live(wrapped(application, story), story, serving, state={})
    assert story == ["node starts", STARTED, "serving", "node ends", ENDED]


@on_asyncio
async def test_a_lifespan_that_raises_without_a_report_fails_the_start():
    async def raises(scope, receive, send):
        await receive()
        raise LookupError("no list of blocked users")

    story = []
    last = await live(wrapped(raises, story), story, state={})
    assert story == ["node starts", "node ends", "lifespan.startup.failed"]
    assert "no list of blocked users" in last["message"]


def test_without_a_lifespan_the_node_runs_from_the_first_request_to_the_end_of_the_loop():
    story = []
    application = wrapped(api(story), story, [ConfigError("not yet")])

    async def serve():
        answers = await asyncio.gather(*(get(application) for _ in range(3)))
        assert answers == [[["web"], None]] * 3
        story.append("served")

    async def fail_first():
        with pytest.raises(ConfigError, match="not yet"):
            await get(application)
        await serve()

    asyncio.run(fail_first())
    asyncio.run(serve())
    assert story == ["node starts", "served", "node ends"] * 2
