"""`web.app`: probes, lists, and control by operators; over HTTP on loopback."""

from __future__ import annotations

import json
import logging

import httpx
import msgpack
import pytest
import trio

from clusterkit import create_cluster, web
from clusterkit.errors import ConfigError
from clusterkit.web.control import MAX_BODY
from tests.fronts.web.operators import SECRET, bearer, served
from tests.integration.nodes import running
from tests.waiting import until

pytestmark = pytest.mark.usefixtures("few_cas")


async def test_a_running_node_passes_all_probes():
    async with running("a") as a, served(a) as client:
        for path in ("/livez", "/startupz", "/readyz"):
            answer = await client.get(path)
            assert (answer.status_code, answer.json()) == (200, {"status": "ok"})
            assert answer.headers["cache-control"] == "no-store"
            assert (await client.head(path)).status_code == 200
        assert (await client.get("/nothing")).status_code == 404
        wrong = await client.get("/control")
        assert (wrong.status_code, wrong.headers["allow"]) == (405, "POST")


async def test_a_node_without_a_needed_service_is_not_ready():
    async with running("a") as a, served(a) as client:
        a.services.need("db")
        answer = await client.get("/readyz")
        assert answer.status_code == 503
        assert answer.json() == {"status": "error", "error": "no provider of db"}
        assert (await client.get("/livez")).status_code == 200
        a.services.advertise("db")
        assert (await client.get("/readyz")).status_code == 200


async def test_health_names_online_and_offline_members():
    async with running("a") as a, running("b") as b, served(a) as client:
        await a.meet(b.address)
        await until(lambda: a.members.all()[1].incarnation)
        assert (await client.get("/health")).json() == {
            "status": "ok",
            "cluster": {"online": ["a", "b"], "offline": []},
        }
        b.set_online(False)
        await until(lambda: a.state.value("b", "_status") == "offline")
        health = (await client.get("/health")).json()
        assert health["cluster"] == {"online": ["a"], "offline": ["b"]}


async def test_only_operators_see_offline_members():
    async with running("a") as a, served(a, operator_secret=SECRET) as client:
        a.set_online(False)
        assert (await client.get("/list")).json() == {"online": []}
        assert (await client.get("/list", headers=bearer("x" * 20))).status_code == 401
        members = (await client.get("/list", headers=bearer())).json()
        (row,) = members["offline"]
        assert (row["name"], row["status"], row["port"]) == ("a", "offline", a.port)
        assert client.refused == {"/list": 1}


async def test_an_operator_takes_a_node_offline_and_online():
    async with running("a") as a, served(a, operator_secret=SECRET) as client:
        for _ in range(2):
            answer = await client.post(
                "/control", headers=bearer(), json={"online": False}
            )
            assert answer.status_code == 200
        ready = await client.get("/readyz")
        assert ready.json() == {"status": "error", "error": "the node is offline"}
        assert not a.is_ready
        await client.post("/control", headers=bearer(), json={"online": True})
        assert (await client.get("/readyz")).status_code == 200
        assert a.state.keys("a") == ()


async def test_an_operator_learns_that_a_change_will_not_outlast_a_restart(tmp_path):
    state = tmp_path / "state"
    async with create_cluster("a", port=0, cookie="c", state=state) as a:
        (tmp_path / "state.status").mkdir()  # it cannot be replaced by a file
        async with served(a, operator_secret=SECRET) as client:
            order = {"headers": bearer(), "json": {"online": False}}
            answer = await client.post("/control", **order)
            assert answer.status_code == 500
            assert "done, but only until a restart" in answer.json()["error"]
            assert not a.is_ready


async def test_an_operator_shuts_a_node_down():
    async with running("a") as a, served(a, operator_secret=SECRET) as client:
        answer = await client.post("/control", headers=bearer(), json={"drain": True})
        assert answer.status_code == 200
        await until(lambda: not a.is_ready)
        assert (await client.get("/readyz")).status_code == 503
        await a.shutdown()


@pytest.mark.parametrize(
    "headers",
    [
        {},
        bearer("wrong, and long enough"),
        {"authorization": SECRET},
        {"authorization": "Bearer"},
        {"authorization": f"Basic {SECRET}"},
    ],
    ids=["none", "wrong", "bare", "no secret", "another scheme"],
)
async def test_a_request_without_the_secret_is_refused(headers):
    async with running("a") as a, served(a, operator_secret=SECRET) as client:
        answer = await client.post("/control", headers=headers, json={"online": False})
        assert answer.status_code == 401
        assert answer.json() == {"error": "unauthorized"}
        assert a.is_ready
        assert client.refused == {"/control": 1}


async def test_a_secret_in_the_environment_alone_is_named(monkeypatch, caplog):
    web.app()
    monkeypatch.setenv("CLUSTERKIT_OPERATOR_SECRET", SECRET)
    web.app(operator_secret=SECRET)
    assert "operator_secret_unused" not in caplog.text
    assert not web.app().state.gate.is_there
    assert (
        "pass CLUSTERKIT_OPERATOR_SECRET to web.app as operator_secret" in caplog.text
    )
    assert SECRET not in caplog.text


async def test_without_a_configured_secret_every_request_is_refused():
    async with running("a") as a, served(a) as client:
        for secret in ("None", SECRET):
            answer = await client.post(
                "/control", headers=bearer(secret), json={"online": False}
            )
            assert answer.status_code == 401
        assert a.is_ready


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"{",
        b"[]",
        b"null",
        b"{}",
        b'{"online": 1}',
        b'{"drain": false}',
        b'{"online": true, "drain": true}',
        b'{"online": true, "online": false}',
        b'{"drain": false, "drain": true}',
        b'{"other": true}',
        json.dumps({"online": "x" * MAX_BODY}).encode(),
        b"\xff\xfe",
        b"[" * 30_000,
        b'{"a":' * 10_000,
        b'{"online": ' + b"9" * 10_000 + b"}",
    ],
    ids=lambda body: repr(body[:30]),
)
async def test_an_invalid_control_request_is_refused(body):
    async with running("a") as a, served(a, operator_secret=SECRET) as client:
        answer = await client.post("/control", headers=bearer(), content=body)
        assert answer.status_code == 400
        assert a.is_ready


@pytest.mark.parametrize(
    "secret", ["ein längeres Geheimnis", "la volonté et au-delà".encode(), b"\xff" * 20]
)
async def test_a_secret_may_have_characters_outside_of_ascii(secret):
    data = secret.encode() if isinstance(secret, str) else secret
    async with running("a") as a, served(a, operator_secret=secret) as client:
        for shown, status in ((data, 200), (data[:-1], 401), (b"?" * len(data), 401)):
            answer = await client.post(
                "/control",
                headers=[(b"authorization", b"Bearer " + shown)],
                json={"online": True},
            )
            assert answer.status_code == status


@pytest.mark.parametrize("given", [f'"{SECRET}"', f"{SECRET}\u00a0", f"\u200b{SECRET}"])
async def test_a_secret_is_the_same_with_and_without_what_is_around_it(given):
    async with running("a") as a, served(a, operator_secret=given) as client:
        for sent in (SECRET, given):
            answer = await client.post(
                "/control",
                headers=[(b"authorization", f"Bearer {sent}".encode())],
                json={"online": True},
            )
            assert answer.status_code == 200


@pytest.mark.parametrize(
    "secret",
    ["short", b"short", 5, " " * 30, "", "two lines, and so\nno header", b"\0" * 20],
)
async def test_an_unsuitable_secret_is_refused(secret):
    async with running("a") as a:
        with pytest.raises(ConfigError, match="operator_secret"):
            web.app(a, operator_secret=secret)


async def test_the_application_can_be_mounted_in_another():
    from starlette.applications import Starlette
    from starlette.routing import Mount

    async with running("a") as a, trio.open_nursery() as nursery:
        outer = Starlette(routes=[Mount("/cluster", web.app(a))])
        url = await nursery.start(web.serve, outer, "127.0.0.1:0")
        async with httpx.AsyncClient(base_url=url) as client:
            assert (await client.get("/cluster/readyz")).status_code == 200
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("status", [None, 5, [], True, "", "of a later version", b"x"])
async def test_a_member_with_an_unknown_status_is_offline(status):
    async with running("a") as a, running("b") as b, served(a) as client:
        await a.meet(b.address)
        await until(lambda: a.members.all()[1].incarnation)
        b.state._store.set("_status", status, None)
        await until(lambda: "_status" in a.state.keys("b"))
        health = (await client.get("/health")).json()
        assert health["cluster"] == {"online": ["a"], "offline": ["b"]}


async def test_a_member_whose_status_cannot_be_decoded_is_offline():
    unknown = msgpack.packb(msgpack.ExtType(77, b"of a later version"))
    async with (
        running("a") as a,
        running("b") as b,
        served(a, operator_secret=SECRET) as client,
    ):
        await a.meet(b.address)
        await until(lambda: a.members.all()[1].incarnation)
        b.state._store._write("_status", unknown)
        await until(lambda: "_status" in a.state.keys("b"))
        health = await client.get("/health")
        assert health.json()["cluster"] == {"online": ["a"], "offline": ["b"]}
        members = (await client.get("/list", headers=bearer())).json()
        assert [row["name"] for row in members["offline"]] == ["b"]


async def test_refused_requests_are_counted_by_route_under_any_path():
    from starlette.applications import Starlette
    from starlette.routing import Mount

    async with running("a") as a, trio.open_nursery() as nursery:
        inner = web.app(a, operator_secret=SECRET)
        outer = Starlette(routes=[Mount("/{tenant}", inner)])
        url = await nursery.start(web.serve, outer, "127.0.0.1:0")
        async with httpx.AsyncClient(base_url=url) as client:
            for n in range(5):
                assert (await client.post(f"/{n}/control")).status_code == 401
                wrong = await client.get(f"/{n}/list", headers=bearer("x" * 20))
                assert wrong.status_code == 401
                assert (await client.get(f"/{n}/no{n}")).status_code == 404
        assert inner.state.gate.refused == {"/control": 5, "/list": 5}
        nursery.cancel_scope.cancel()


async def test_a_client_that_disconnects_in_the_body_causes_no_error(caplog):
    async with running("a") as a, served(a, operator_secret=SECRET) as client:
        statuses = []
        for rest in (
            b"content-length: 99\r\n\r\n",
            b"transfer-encoding: chunked\r\n\r\n10\r\n",
        ):
            stream = await trio.open_tcp_stream("127.0.0.1", client.base_url.port)
            secret = f"authorization: Bearer {SECRET}\r\n"
            head = f"POST /control HTTP/1.1\r\nhost: x\r\n{secret}"
            await stream.send_all(head.encode() + rest + b'{"online":false}')
            await trio.testing.wait_all_tasks_blocked(0.05)
            await stream.aclose()
        for _ in range(5):
            statuses.append((await client.get("/livez")).status_code)
        await trio.testing.wait_all_tasks_blocked(0.05)
        assert a.is_ready
    assert set(statuses) == {200}
    assert not [r for r in caplog.records if r.levelno >= logging.ERROR]


async def test_a_request_with_two_authorization_headers_is_refused():
    async with running("a") as a, served(a, operator_secret=SECRET) as client:
        for other in ("Bearer x", f"Bearer {SECRET}"):
            both = [("authorization", f"Bearer {SECRET}"), ("authorization", other)]
            answer = await client.post("/control", headers=both, json={"online": False})
            assert answer.status_code == 401
        assert a.is_ready


async def test_requests_with_a_secret_are_never_redirected():
    async with running("a") as a, served(a, operator_secret=SECRET) as client:
        headers = bearer() | {"host": "evil.example"}
        for path in ("/control/", "/list/", "//control"):
            answer = await client.post(path, headers=headers, json={"online": False})
            assert (answer.status_code, answer.headers.get("location")) == (404, None)
        assert a.is_ready


async def test_two_applications_of_one_node_have_separate_secrets():
    async with running("a") as a, trio.open_nursery() as nursery:
        apps = [web.app(a, operator_secret=SECRET), web.app(a)]
        urls = [await nursery.start(web.serve, app, "[::1]:0") for app in apps]
        assert all(url.startswith("http://[::1]:") for url in urls)
        async with httpx.AsyncClient(headers=bearer()) as client:
            wish = {"online": False}
            answers = [await client.post(f"{url}/control", json=wish) for url in urls]
        assert [answer.status_code for answer in answers] == [200, 401]
        assert [app.state.gate.refused.total() for app in apps] == [0, 1]
        nursery.cancel_scope.cancel()
