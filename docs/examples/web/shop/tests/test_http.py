"""The whole shop under uvicorn. DATABASE must name an empty PostgreSQL database."""

import os
import secrets
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from uuid import uuid4

import httpx
import psycopg
import pytest
from alembic import command
from alembic.config import Config

SHOP = Path(__file__).parents[1]
ALEMBIC = Config(SHOP / "alembic.ini")

pytestmark = pytest.mark.skipif("DATABASE" not in os.environ, reason="set DATABASE")


@pytest.fixture(scope="module")
def http() -> Iterator[httpx.Client]:
    command.upgrade(ALEMBIC, "head")
    with psycopg.connect(os.environ["DATABASE"]) as db:
        db.execute("insert into products values (1, 'tea', 300, 10)")
    node = {
        "CLUSTERKIT_NAME": "test",
        "CLUSTERKIT_PORT": "0",
        "CLUSTERKIT_COOKIE": secrets.token_hex(),
    }
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url, fd = f"http://127.0.0.1:{listener.getsockname()[1]}", listener.fileno()
        server = subprocess.Popen(  # noqa: S603
            [sys.executable, "-m", "uvicorn", "shop.app:app", f"--fd={fd}"],
            cwd=SHOP.parent,
            env=os.environ | node,
            pass_fds=[fd],
        )
    with server, httpx.Client(base_url=url, timeout=60, trust_env=False) as client:
        yield client
        server.terminate()


def log_in(http: httpx.Client, name: str) -> dict[str, str]:
    credentials = {"name": name, "password": secrets.token_hex()}
    http.post("/users", json=credentials).raise_for_status()
    assert http.post("/users", json=credentials).status_code == 409
    wrong = credentials | {"password": "not the password"}
    assert http.post("/logins", json=wrong).status_code == 401
    return {"Authorization": f"Bearer {http.post('/logins', json=credentials).json()}"}


def wait_for(http: httpx.Client, order: str, user: dict[str, str], status: str) -> None:
    deadline = time.monotonic() + 60
    while (seen := http.get(order, headers=user).json()) != status:
        assert time.monotonic() < deadline, seen
        time.sleep(0.05)


def test_an_order_is_paid_and_refunded(http: httpx.Client) -> None:
    ann, order = log_in(http, "ann"), f"/orders/{uuid4()}"
    for _ in range(2):
        headers = ann | {"Idempotency-Key": "first"}
        deposit = http.post("/wallet/deposits", json={"cents": 500}, headers=headers)
        assert deposit.json() == {"cents": 500}

    for code in (202, 409):
        assert http.put(order, json={"product_id": 1}, headers=ann).status_code == code
    wait_for(http, order, ann, "paid")
    assert http.get("/wallet", headers=ann).json() == {"cents": 200}
    assert http.get("/products").json()[0]["stock"] == 9

    http.post(f"{order}/cancellation", headers=ann).raise_for_status()
    wait_for(http, order, ann, "cancelled")
    statement = http.get("/wallet/statement", headers=ann).json()
    assert [entry["value"]["cents"] for entry in statement] == [500, -300, 300]
    assert http.get("/products").json()[0]["stock"] == 10


def test_users_see_only_their_own(http: httpx.Client) -> None:
    bob, cat, order = log_in(http, "bob"), log_in(http, "cat"), f"/orders/{uuid4()}"
    headers = cat | {"Idempotency-Key": "first"}
    http.post("/wallet/deposits", json={"cents": 700}, headers=headers)
    http.put(order, json={"product_id": 1}, headers=bob)
    wait_for(http, order, bob, "declined")

    assert http.get("/wallet", headers=bob).json() == {"cents": 0}
    assert http.get("/wallet", headers=cat).json() == {"cents": 700}
    assert http.get(order, headers=cat).status_code == 404
    assert http.post(f"{order}/cancellation", headers=cat).status_code == 404
    assert http.get("/wallet", headers={"Authorization": "Bearer x"}).status_code == 401


def test_migrations_match_the_models_beside_the_store(http: httpx.Client) -> None:
    http.get("/products").raise_for_status()  # the node has created its tables by now
    command.check(ALEMBIC)
