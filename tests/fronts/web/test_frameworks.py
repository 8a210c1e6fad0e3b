"""The web examples under uvicorn and gunicorn, with two workers and real requests.

Further tests use Django, aiohttp, Celery, gevent and a notebook.
"""

from __future__ import annotations

import os
import signal
import socket
import sys
from contextlib import asynccontextmanager
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryDirectory

import httpx
import pytest
import trio

from clusterkit.events import MemberDown, MemberSuspect, ServiceUp
from tests.integration.nodes import running
from tests.waiting import until

from .applications import Desk
from .servers import environment, load, server

HERE = Path(__file__).parent
AIO, BLOCKING = HERE.with_name("aio"), HERE.with_name("blocking")

optional = pytest.mark.skipif(
    not find_spec("celery") and not os.environ.get("CI"),
    reason="needs the extra `frameworks`",
)


async def expect_farewell(hub, losses):
    """Wait until the hub is alone, without having missed anybody."""
    await until(lambda: hub.members.alive() == ("hub",))
    hub.services.advertise("end")
    assert type(await anext(losses)) is ServiceUp


async def add_in_both_workers(client):
    """Let a counter add 2 again and again, until both workers have called it."""
    workers, total = set(), 0
    while len(workers) < 2:
        # A new connection each time, for any worker to take.
        headers = {"connection": "close"}
        answer = (await client.post("/add/2", headers=headers)).json()
        total += 2
        assert answer["total"] == total
        workers.add(answer["process"])


@pytest.mark.parametrize("options", ["", "--preload", "--threads 4"])
async def test_a_flask_view_calls_an_actor_in_both_gunicorn_workers(options):
    command = f"gunicorn flask_counter:app --workers 2 --bind fd://{{fd}} {options}"
    actors = {"counter": load("flask_counter").Counter}
    async with running("hub", actors=actors) as hub:
        async with server(hub, *command.split()) as client:
            await add_in_both_workers(client)
            assert len(hub.kernel.clients) == 2
            assert hub.members.alive() == ("hub",)
        await until(lambda: not hub.kernel.clients)


@pytest.mark.parametrize("options", ["", "--preload"])
async def test_both_gunicorn_workers_may_have_nodes(options):
    command = f"gunicorn flask_application:app --workers 2 --bind fd://{{fd}} {options}"
    actors = {"counter": load("flask_counter").Counter}
    async with (
        running("hub", actors=actors) as hub,
        hub.events(MemberDown, MemberSuspect, ServiceUp) as losses,
    ):
        async with server(hub, *command.split(), folder=HERE) as client:
            await add_in_both_workers(client)
            await until(lambda: len(hub.members.alive()) == 3)
        await expect_farewell(hub, losses)


@pytest.mark.parametrize(
    "command",
    [
        "uvicorn plain_application:app --fd {fd}",
        "hypercorn --worker-class trio --bind fd://{fd} applications:on_trio",
    ],
)
async def test_the_node_lives_as_long_as_the_server(command):
    async with (
        running("hub") as hub,
        hub.events(MemberDown, MemberSuspect, ServiceUp) as losses,
    ):
        async with server(hub, *command.split(), folder=HERE) as client:
            await until(lambda: len(hub.members.alive()) == 2)
            while (await client.get("/")).text != "2":
                pass
        await expect_farewell(hub, losses)


async def test_a_call_is_withdrawn_when_the_client_goes():
    command = "uvicorn applications:patient --fd {fd}"
    async with running("hub", actors={"desk": Desk}) as hub:
        async with server(hub, *command.split(), folder=HERE) as client:
            await until(lambda: len(hub.members.alive()) == 2)
            async with trio.open_nursery() as browsers:
                browsers.start_soon(client.get, "/wait")
                while (await client.get("/in-a-thread")).json() == 0:
                    pass
                browsers.cancel_scope.cancel()
            while await hub.call("desk", "seen"):
                await trio.sleep(0.01)


@asynccontextmanager
async def counting_hub():
    """Run a hub with a counter. Every node that joins it has to say goodbye."""
    async with (
        running("hub", actors={"counter": load("flask_counter").Counter}) as hub,
        hub.events(MemberDown, MemberSuspect, ServiceUp) as losses,
    ):
        yield hub
        await expect_farewell(hub, losses)
        await until(lambda: not hub.kernel.clients)


@optional
@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
async def test_django_views_find_the_node_under_asgi(loop):
    command = f"uvicorn django_site:asgi --fd {{fd}} --loop {loop}"
    async with counting_hub() as hub:
        async with server(hub, *command.split(), folder=BLOCKING) as client:
            assert (await client.post("/loop/2")).json() == {"total": 2}
            assert (await client.post("/thread/2")).json() == {"total": 4}
            await until(lambda: len(hub.members.alive()) == 2)


@optional
async def test_a_django_view_calls_an_actor_in_both_gunicorn_workers():
    command = "gunicorn django_site:wsgi --workers 2 --preload --bind fd://{fd}"
    async with counting_hub() as hub:
        async with server(hub, *command.split(), folder=BLOCKING) as client:
            await add_in_both_workers(client)


@optional
async def test_the_node_of_djangos_runserver_leaves_at_ctrl_c():
    with socket.create_server(("127.0.0.1", 0)) as free:  # runserver takes no socket
        address = f"127.0.0.1:{free.getsockname()[1]}"
    command = [sys.executable, "-m", "django_site", "runserver", "--noreload", address]
    patient = httpx.AsyncHTTPTransport(retries=8)
    async with counting_hub() as hub, trio.open_nursery() as nursery:
        run = partial(trio.run_process, command, env=environment(hub, BLOCKING))
        process = await nursery.start(run)
        async with httpx.AsyncClient(transport=patient, timeout=60) as client:
            (await client.post(f"http://{address}/join")).raise_for_status()
        await until(lambda: len(hub.members.alive()) == 2)
        process.send_signal(signal.SIGINT)


@optional
async def test_an_aiohttp_handler_calls_an_actor():
    async with counting_hub() as hub:
        async with server(hub, "aiohttp_site", "{fd}", folder=AIO) as client:
            assert (await client.post("/add/2")).json() == {"total": 2}
            await until(lambda: len(hub.members.alive()) == 2)


@optional
@pytest.mark.parametrize("pool", ["prefork", "threads"])
async def test_celery_tasks_call_an_actor(pool, tmp_path, monkeypatch):
    monkeypatch.setenv("BROKER", str(tmp_path))
    command = f"celery --app celery_tasks worker --pool {pool} --concurrency 2"
    async with counting_hub() as hub, server(hub, *command.split(), folder=BLOCKING):
        with trio.fail_after(60):
            while await hub.call("counter", "add", 0) < 8:
                await trio.sleep(0.01)
        await until(lambda: len(hub.members.alive()) > 1)


@optional
async def test_the_cells_of_a_notebook_may_run_twice(monkeypatch):
    with TemporaryDirectory() as folder:  # `tmp_path` is too long for a socket
        monkeypatch.setenv("IPYTHONDIR", folder)
        async with counting_hub() as hub:
            command = [sys.executable, BLOCKING / "notebook.py"]
            await trio.run_process(command, env=environment(hub))
            assert await hub.call("counter", "add", 0) == 8


UNDER_GEVENT = """
from gevent import monkey
monkey.patch_all({options})
import os
from clusterkit import blocking
from clusterkit.errors import ClusterError
hub = os.environ["HUB"]
try:
    print(blocking.process_client("web", nodes=[hub]).call("counter", "add", 2))
except ClusterError as error:
    print(error)
"""


@optional
@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("", "gevent has replaced"),
        ("thread=False", "gevent has replaced"),
        ("thread=False, select=False", "2\n"),
    ],
)
async def test_gevent_is_refused_with_a_remedy_that_works(options, expected):
    command = [sys.executable, "-c", UNDER_GEVENT.format(options=options)]
    async with counting_hub() as hub:
        ran = await trio.run_process(command, env=environment(hub), capture_stdout=True)
    assert expected in ran.stdout.decode()
