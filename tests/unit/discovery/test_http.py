"""HTTP requests of nodes, against a real socket."""

from __future__ import annotations

import gc
import os
import ssl
import subprocess
import sys
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path

import pytest
import trio

from clusterkit.discovery.http import RequestFailed, open_client, send
from tests.certificates import files
from tests.programs import needed

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi"
PROXIES = ("http_proxy", "https_proxy", "all_proxy", "no_proxy")


async def test_a_request_can_be_cancelled_while_its_body_is_being_sent():
    """trio would warn of an async generator that is left, which fails the test."""
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    url = f"http://127.0.0.1:{listener.socket.getsockname()[1]}"
    body = bytes(64 * 1024 * 1024)  # more than the buffers of both sockets
    async with listener, open_client() as client, trio.open_nursery() as nursery:
        nursery.start_soon(_send, client, url, body)
        async with await listener.accept() as stream:
            assert b"POST / HTTP/1.1" in await stream.receive_some()
            nursery.cancel_scope.cancel()
    gc.collect()


async def _send(client, url, body):
    await send(client, "POST", url, {}, body, within=60.0, most=1024)


@pytest.fixture(autouse=True)
def _no_proxies(monkeypatch):
    for name in PROXIES:
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)


@asynccontextmanager
async def server(answer=OK, tls=None):
    """Answer each request with the same bytes, or never; yield the port and requests."""
    asked = []

    async def serve(stream):
        with suppress(trio.BrokenResourceError):
            if tls is not None:
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
                context.load_cert_chain(tls.certificate, tls.key)
                stream = trio.SSLStream(stream, context, server_side=True)
            asked.append(await stream.receive_some())
            if answer is None:
                await trio.sleep_forever()
            await stream.send_all(answer)

    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.serve_listeners, serve, [listener])
        yield listener.socket.getsockname()[1], asked
        nursery.cancel_scope.cancel()


async def get(url, *, proxy=False, within=20.0):
    async with open_client(proxy=proxy) as client:
        return await send(client, "GET", url, {}, None, within=within, most=1024)


async def refused(url, **options):
    with pytest.raises(RequestFailed) as caught:
        await get(url, **options)
    return str(caught.value)


async def test_only_address_lists_are_fetched_through_the_proxy(monkeypatch):
    async with server() as (port, direct), server() as (proxy, passed):
        monkeypatch.setenv("http_proxy", f"http://127.0.0.1:{proxy}")
        url = f"http://127.0.0.1:{port}/"
        await get(url)
        assert (len(direct), len(passed)) == (1, 0)
        await get(url, proxy=True)
        assert (len(direct), len(passed)) == (1, 1)


async def test_the_error_says_why_tls_failed():
    async with server(tls=files("foo")) as (port, _):
        text = await refused(f"https://127.0.0.1:{port}/")
    assert text == "TLS failed: unable to get local issuer certificate"


async def test_the_error_says_why_the_proxy_failed(monkeypatch):
    denied = b"HTTP/1.1 407 Proxy Authentication Required\r\nContent-Length: 0\r\n\r\n"
    async with server(denied) as (port, _):
        monkeypatch.setenv("https_proxy", f"http://127.0.0.1:{port}")
        text = await refused("https://nodes.invalid/", proxy=True)
    assert text == "the proxy refused: 407 Proxy Authentication Required"
    text = await refused("https://nodes.invalid/", proxy=True)
    assert text.endswith(f"connect to 127.0.0.1:{port} failed: Connection refused")


async def test_the_error_says_what_was_late():
    async with server(answer=None) as (port, _):
        text = await refused(f"http://127.0.0.1:{port}/", within=0.3)
        assert text == "no answer within 0.3 s"
        text = await refused(f"https://127.0.0.1:{port}/", within=0.3)
        assert text == "no TLS handshake within 0.3 s"


OWN_MOUNTS = ["unshare", "--user", "--map-root-user", "--mount", "--"]
CAS = Path(ssl.get_default_verify_paths().openssl_capath)
FETCH = """
import sys, trio
from clusterkit.discovery.http import open_client, send

async def main(url):
    for proxy in (False, True):
        async with open_client(proxy=proxy) as client:
            answer = await send(client, "GET", url, {}, None, within=20, most=9)
            print(answer.body)

trio.run(main, sys.argv[1])
"""


def has_own_mounts():
    with suppress(OSError):
        return CAS.is_dir() and not subprocess.call([*OWN_MOUNTS, "true"])
    return False


@pytest.mark.skipif(not has_own_mounts(), reason="needs user namespaces")
async def test_a_ca_that_the_machine_trusts_is_trusted(tmp_path):
    tls = files("foo")
    (tmp_path / "ca.pem").write_bytes(Path(tls.ca).read_bytes())
    await trio.run_process([needed("openssl"), "rehash", tmp_path])
    script = f'mount --bind {tmp_path} {CAS.resolve()} && exec "$@"'
    fetch = [*OWN_MOUNTS, "sh", "-c", script, "sh", sys.executable, "-c", FETCH]
    environ = {k: v for k, v in os.environ.items() if not k.startswith("SSL_CERT_")}
    run = partial(trio.run_process, capture_stdout=True, env=environ)
    async with server(tls=tls) as (port, _):
        done = await run([*fetch, f"https://127.0.0.1:{port}/"])
    assert done.stdout.split() == [b"b'hi'"] * 2
