"""The examples of streams, middleware and open clients in docstrings work."""

import ast
import asyncio  # noqa: TID251 - one example runs on asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from contextvars import ContextVar
from textwrap import indent
from types import SimpleNamespace

import pytest

import clusterkit
from clusterkit import GenServer, Middleware, Rejected, Stream, aio, call, stream
from clusterkit.testing import aio as testing_aio, simulated

from .docstrings import example

once = simulated(seeds=[0])


def reader(**given):
    """Return the names that the examples take for granted."""
    public = {n: getattr(clusterkit, n) for n in dir(clusterkit) if n[0] != "_"}
    kinds = {kind.__name__: kind for kind in (AsyncIterator, Iterator, ContextVar)}
    return {"__name__": __name__, **public, **kinds, **given}


def run(source, names):
    """Run code; return a coroutine if that code awaits at its top level."""
    flags = ast.PyCF_ALLOW_TOP_LEVEL_AWAIT
    return eval(compile(source, "<docstring>", "exec", flags), names)


@once
async def test_a_stream_from_a_handler(sim):
    async def generate(prompt):
        for token in prompt, " world":
            yield token

    names = reader()
    run(example(stream), names)
    names["Chat"].model = SimpleNamespace(generate=generate)
    names["chat"] = await (await sim.start("foo")).start("chat", names["Chat"])
    await run(example(stream, 1), names)
    assert names["answer"] == ["Hello", " world"]


@once
async def test_a_stream_to_a_handler(sim):
    names = reader()
    run(f"class Files(GenServer):\n{indent(example(Stream), '    ')}", names)
    names["files"] = await (await sim.start("foo")).start("files", names["Files"])
    await run(example(Stream, 1), names)
    assert names["size"] == len(b"some text")


@once
async def test_middleware_carries_the_id_of_a_request(sim):
    names = reader()
    run(example(Middleware, 1), names)
    request_id, ids = names["request_id"], names["RequestIds"]

    class Echo(GenServer):
        @call
        def request(self) -> str:
            return request_id.get()

    foo = await sim.start("foo", actors={"echo": Echo}, middleware=[ids()])
    bar = await sim.start("bar", seeds=[foo.address], middleware=[ids()])
    await sim.converged()
    request_id.set("17")
    assert await bar.call("echo@foo", "request") == "17"


@once
async def test_a_guard_admits_only_members(sim):
    names = reader()
    run(example(Middleware, 2), names)

    class Payments(GenServer):
        @call
        def refund(self) -> str:
            return "refunded"

    options = {"actors": {"payments": Payments}, "middleware": [names["Guard"]()]}
    foo = await sim.start("foo", **options)
    assert await foo.call("payments", "refund") == "refunded"
    async with clusterkit.create_client(
        "web", nodes=[foo.address], cookie="simulated", platform=sim.platform("web")
    ) as client:
        with pytest.raises(Rejected, match="may not use payments"):
            await client.call("payments@foo", "refund")


@testing_aio.simulated(seeds=[0])
async def test_a_task_holds_a_client_and_its_failure_restarts_the_actor(sim):
    failures = []

    async def fail_at(failure):
        await failure.wait()
        raise ConnectionError("lost")

    async def ask(question):
        return f"{question} {len(failures)}"

    @asynccontextmanager
    async def open_client():
        failures.append(asyncio.Event())
        async with asyncio.TaskGroup() as group:
            group.create_task(fail_at(failures[-1]))
            yield SimpleNamespace(ask=ask)

    names = reader(aio=aio, asyncio=asyncio, open_client=open_client)
    run(example(aio.GenServer, 1), names)
    cls = names["Tools"]
    tools = await (await sim.start("foo")).start("tools", cls)
    assert await tools.call(cls.ask, "client") == "client 1"
    failures[0].set()
    await asyncio.sleep(1)
    assert await tools.call(cls.ask, "client") == "client 2"
