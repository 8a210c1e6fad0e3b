"""The feed of a deleted entity ends with `NoSuchEntity`, and shows no erased state."""

import pytest
from fastapi import FastAPI, WebSocket

from clusterkit import DurableEntity, NoSuchEntity, blocking, call, feed
from clusterkit.aio import web
from tests.core.clients.counters import client_of
from tests.durable.diaries import host, once
from tests.fronts.aio.asgi import serving
from tests.fronts.aio.running import HERE, on_asyncio
from tests.promises import Promise


class Slate(DurableEntity[str], kind="slate"):
    @feed
    def text(self) -> str:
        return self.state

    @call
    def write(self, text: str) -> None:
        self.state = text
        self.text.publish(text)

    @call
    def remove(self) -> None:
        self.text.publish("bye")
        self.delete()


class Memo(Slate, kind="memo", must_exist=True):
    pass


@Promise("feed-events-in-order")
@pytest.mark.parametrize("how", ["erase", "delete"])
@once
async def test_a_subscription_ends_after_its_last_event(sim, how):
    node = await host(sim, Memo)
    async with client_of(sim, "a") as client:
        memo = client.entity(Memo, "k")
        await memo.call(Memo.write, "first")
        async with memo.subscribe(Memo.text) as old:
            await memo.call(Memo.write, "second")
            await (node.erase(Memo, "k") if how == "erase" else memo.call(Memo.remove))
            for value in ["first", "second", *["bye"] * (how == "delete")]:
                assert (await anext(old)).value == value
            with pytest.raises(NoSuchEntity, match="memo 'k' does not exist"):
                await anext(old)

            await memo.call(Memo.write, "again")
            async with memo.subscribe(Memo.text) as new:
                assert (await anext(new)).value == "again"
                with pytest.raises(NoSuchEntity):
                    old.next_nowait()
        assert not client._runtime.watcher.replicas


@pytest.mark.parametrize("resumes", [False, True])
@once
async def test_the_process_that_has_erased_serves_no_buffered_update(sim, resumes):
    await host(sim, Slate)
    async with client_of(sim, "a") as client:
        slate = client.entity(Slate, "k")
        async with slate.subscribe(Slate.text) as old:
            since = (await anext(old)).id if resumes else None
            await slate.call(Slate.write, "secret")
            await client.erase(Slate, "k")
            async with slate.subscribe(Slate.text, since=since) as new:
                await slate.call(Slate.write, "later")
                assert [(await anext(new)).value for _ in range(2)] == ["", "later"]


def test_a_thread_gets_the_error(tmp_path):
    store = tmp_path / "memos.db"
    with blocking.create_cluster("a", **HERE, entities=[Memo], store=store) as node:
        memo = node.entity(Memo, "k")
        memo.call(Memo.write, "secret")
        with memo.subscribe(Memo.text) as updates:
            assert next(updates).value == "secret"
            node.erase(Memo, "k")
            with pytest.raises(NoSuchEntity):
                updates.next(60)


@on_asyncio
async def test_a_browser_gets_404(tmp_path):
    store = tmp_path / "memos.db"
    lifespan = web.lifespan("a", **HERE, entities=[Memo], store=store)
    app = FastAPI(lifespan=lifespan, exception_handlers=web.ERRORS)

    @app.get("/")
    async def events() -> web.EventStream:
        return web.EventStream(memo, Memo.text)

    @app.websocket("/")
    async def live(socket: WebSocket):
        async with web.send_events(socket, memo, Memo.text):
            await socket.receive_text()

    async with serving(app) as site:
        memo = site.node.entity(Memo, "k")
        await memo.call(Memo.write, "secret")
        stream, socket = tabs = site.open("/"), site.connect("/")
        for tab in tabs:
            await tab.messages(1)
        await memo.call(Memo.remove)
        for tab in tabs:
            await tab.view
            assert await tab.values(2) == ["secret", "bye"]
        assert stream.has_ended
        close = socket.sent[-1]
        assert (close["code"], close["reason"]) == (4404, "no_such_entity")
        again = site.open("/", last=(await stream.messages(2))[-1]["id"])
        await again.view
        assert again.sent[0]["status"] == 404
