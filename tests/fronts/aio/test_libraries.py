"""asyncpg, SQLAlchemy and httpx in handlers: under uvicorn, pytest-asyncio and `run`."""

import os
import signal
import socket
import subprocess
import sys
from contextlib import contextmanager

import httpx
import psycopg
import pytest

from clusterkit import blocking
from tests.docs.checkouts import ROOT
from tests.fronts.aio.running import on_asyncio
from tests.fronts.web.servers import load

for needed in ("asyncpg", "sqlalchemy", "uvloop"):
    pytest.importorskip(needed)


@pytest.fixture
def shop(postgres, monkeypatch, tmp_path):
    from tests.fronts.aio import shop

    postgres.execute(f"create database {(name := postgres.fresh_name())}")
    monkeypatch.setenv("DATABASE", postgres.url(name))
    monkeypatch.setenv("CLUSTERKIT_COOKIE", "shop")
    monkeypatch.setenv("CLUSTERKIT_CONFIG_CALL_TIMEOUT", "60")
    monkeypatch.setenv("CLUSTERKIT_CONFIG_DRAIN_TIMEOUT", "60")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return shop


@contextmanager
def running(command, **options):
    words = [sys.executable, "-m", *command.split()]
    with subprocess.Popen(words, cwd=ROOT, text=True, **options) as process:
        try:
            yield process
        finally:
            process.kill()


def check_end(shop):
    """Check that the open cart has run `terminate` once, and was saved."""
    url = os.environ["DATABASE"]
    with psycopg.connect(url) as connection:
        ends = connection.execute("select * from sales where cart = 'end of open'")
        assert len(ends.fetchall()) == 1
    options = {"actors": {"keeper": shop.Keeper}, "entities": {"cart": shop.Cart}}
    with blocking.create_cluster(
        "next", port=0, store=url, config=shop.PATIENT, **options
    ) as node:
        assert node.call("cart/open", "note", 0) == 42


@pytest.mark.parametrize(
    ("loop", "number"), [("asyncio", signal.SIGTERM), ("uvloop", signal.SIGINT)]
)
def test_under_uvicorn(shop, loop, number):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url, fd = f"http://127.0.0.1:{listener.getsockname()[1]}", listener.fileno()
        command = f"uvicorn tests.fronts.aio.shop:app --fd {fd} --loop {loop} --log-level warning"
        with (
            running(command, pass_fds=[fd], stderr=subprocess.PIPE) as server,
            httpx.Client(base_url=url, timeout=60, trust_env=False) as http,
        ):
            listener.close()
            answers = {name: http.post(f"/try/{name}").text for name in shop.TRIALS}
            assert http.get("/cluster/readyz").status_code == 200
            assert http.post("/note/42").json() == 42
            server.send_signal(number)
            errors = server.communicate(timeout=90)[1]
    assert answers == dict.fromkeys(shop.TRIALS, '"passed"'), errors
    assert "Traceback" not in errors
    check_end(shop)


def test_under_pytest_asyncio(shop, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    plain = f"-c {os.devnull} --rootdir . --noconftest -p asyncio -p no:cacheprovider"
    strict = "-W error -o asyncio_default_fixture_loop_scope=function"
    command = f"pytest {plain} {strict} tests/fronts/aio/shop_under_pytest.py"
    with running(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as tests:
        output = tests.communicate(timeout=110)[0]
    assert f" {len(shop.TRIALS)} passed" in output, output
    assert tests.returncode == 0, output


def test_under_cluster_cli(shop):
    command = (
        f"clusterkit run shop --port 0 --store {os.environ['DATABASE']} "
        "--actor keeper=tests.fronts.aio.shop:Keeper --entity cart=tests.fronts.aio.shop:Cart "
        "--http 127.0.0.1:0"
    )
    with running(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as node:
        ready = node.stdout.readline()
        assert ready.startswith("ready"), ready
        _, address, _, url = ready.split()
        with blocking.create_client(
            "test", nodes=[address], config=shop.PATIENT
        ) as client:
            for name in shop.TRIALS:
                assert client.call("keeper", "try_out", name) == "passed"
            assert client.call("cart/open", "note", 42) == 42
        ready = httpx.get(
            f"{url.removeprefix('http=')}/readyz", timeout=60, trust_env=False
        )
        assert ready.status_code == 200
        node.terminate()
        output, errors = node.communicate(timeout=90)
    assert (node.returncode, output) == (0, "stopped shop\n")
    assert "Traceback" not in errors
    check_end(shop)


@on_asyncio
async def test_the_example_keeps_a_cart_from_one_run_to_the_next(shop, monkeypatch):
    monkeypatch.setenv("CLUSTERKIT_NAME", "one")
    monkeypatch.setenv("CLUSTERKIT_PORT", "0")
    with psycopg.connect(os.environ["DATABASE"]) as connection:
        connection.execute("create table prices as select 'tea' as item, 3 as price")
    app = load("carts").app

    async def served(scope, receive, send):
        await app(scope | {"state": state}, receive, send)

    http = httpx.AsyncClient(
        transport=httpx.ASGITransport(served), base_url="http://shop"
    )
    for total in (3, 6):
        async with app.router.lifespan_context(app) as state:
            assert (await http.post("/carts/ann/tea")).json() == total
            refused = await http.post("/carts/ann/gold")
            assert refused.status_code == 409
            assert refused.json() == {"detail": "we have no gold", "code": "rejected"}
            assert (await http.get("/cluster/readyz")).status_code == 200
    assert (await http.post("/carts/ann/tea")).status_code == 503  # the node has ended
