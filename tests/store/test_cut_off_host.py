"""A host that reaches a real PostgreSQL through a proxy, which is cut."""

from contextlib import asynccontextmanager, suppress

import trio
from psycopg.conninfo import conninfo_to_dict

from clusterkit.entities import store_watch
from tests.entities.carts import Cart, cart, counts, key_at
from tests.store.nodes import node_with
from tests.waiting import until


class Proxy:
    """Passes bytes between loopback and the server's socket; none while it is cut."""

    def __init__(self, url):
        self._server = conninfo_to_dict(url)
        self._open = trio.Event()
        self._open.set()

    def cut(self):
        self._open = trio.Event()

    def mend(self):
        self._open.set()

    @asynccontextmanager
    async def running(self):
        """Yield the URL that leads through the proxy."""
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        port = listeners[0].socket.getsockname()[1]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.serve_listeners, self._serve, listeners)
            yield "postgresql://{user}@127.0.0.1:{0}/{dbname}".format(
                port, **self._server
            )
            nursery.cancel_scope.cancel()

    async def _serve(self, client):
        path = "{host}/.s.PGSQL.{port}".format(**self._server)
        async with (
            await trio.open_unix_socket(path) as server,
            trio.open_nursery() as both,
        ):
            both.start_soon(self._pass, client, server, both.cancel_scope)
            both.start_soon(self._pass, server, client, both.cancel_scope)

    async def _pass(self, source, sink, scope):
        with suppress(trio.BrokenResourceError):
            async for data in source:
                await self._open.wait()
                await sink.send_all(data)
        scope.cancel()


async def test_its_keys_move_with_their_changes_and_come_back(postgres, monkeypatch):
    monkeypatch.setattr(store_watch, "WITNESS_INTERVAL", 0.5)
    monkeypatch.setattr(store_watch, "MIN_TRIAL", 1.0)
    name = postgres.fresh_name()
    await trio.to_thread.run_sync(postgres.execute, f"create database {name}")
    url, options = postgres.url(name), {"entities": {"cart": Cart}}
    async with (
        (proxy := Proxy(url)).running() as proxied,
        node_with(proxied, "a", **options) as a,
        node_with(url, "b", seeds=[a.address], **options) as b,
    ):
        await until(
            lambda: all(len(n._runtime.router.placement.hosts) == 2 for n in (a, b))
        )
        ref, database = cart(b, key_at(b, "a")).within(60), a.store.database()
        await ref.call(Cart.buy, 1)
        proxy.cut()
        patient, database.timeout = database.timeout, 1.0
        await ref.call(Cart.add, 2)
        await until(lambda: not a.is_ready)
        await until(lambda: not counts(a).active)
        assert await ref.call(Cart.buy, 3) == [1, 2, 3]
        assert await ref.call(Cart.where) == "b"
        database.timeout = patient
        proxy.mend()
        await until(lambda: a.is_ready and not counts(b).active)
        assert await ref.call(Cart.buy, 4) == [1, 2, 3, 4]
        assert await ref.call(Cart.where) == "a"
        assert counts(a).lost == counts(b).lost == 0
