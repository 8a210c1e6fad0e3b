"""Plays the server and the browsers of an ASGI application, without sockets."""

from __future__ import annotations

import asyncio
import json
import re
from contextlib import asynccontextmanager

import httpx


@asynccontextmanager
async def serving(app):
    """Run the lifespan of an application; yield its `Site`."""
    async with app.router.lifespan_context(app) as state:
        site = Site(app, state or {})
        try:
            yield site
        finally:
            for tab in site.tabs:
                tab.view.cancel()
            await asyncio.gather(*(t.view for t in site.tabs), return_exceptions=True)


class Site:
    def __init__(self, app, state):
        self._app, self._state = app, state
        self.node = state.get("node")
        self.tabs = []
        transport = httpx.ASGITransport(self, raise_app_exceptions=False)
        self.http = httpx.AsyncClient(transport=transport, base_url="http://site")

    async def __call__(self, scope, receive, send):
        await self._app(scope | {"state": self._state}, receive, send)

    def open(self, url, *, last=None, method="GET"):
        """Begin a request, as an `EventSource` does."""
        headers = [] if last is None else [(b"last-event-id", last.encode())]
        scope = {"type": "http", "method": method, "headers": headers}
        return self._tab(url, scope, {"type": "http.request"})

    def connect(self, url):
        """Begin the handshake of a WebSocket."""
        scope = {"type": "websocket", "headers": []}
        return self._tab(url, scope, {"type": "websocket.connect"})

    def _tab(self, url, scope, first):
        path, _, query = url.partition("?")
        scope |= {"path": path, "query_string": query.encode()}
        self.tabs.append(Tab(self, scope, first))
        return self.tabs[-1]


class Tab:
    """One connection.

    Attributes:
        view: The task of the application.
        sent: All ASGI messages of the application.
        reading: Clear it to stall.
        is_gone: Whether a send raises, as it does from ASGI 2.4 on.
    """

    def __init__(self, app, scope, first):
        self.sent, self.is_gone = [], False
        self.reading, self._news = asyncio.Event(), asyncio.Event()
        self.reading.set()
        self._inbox = asyncio.Queue()
        self._inbox.put_nowait(first)
        self._type = scope["type"]
        self.view = asyncio.create_task(app(scope, self._inbox.get, self._send))
        self.view.add_done_callback(lambda _: self._news.set())

    async def _send(self, message):
        await self.reading.wait()
        if self.is_gone:
            raise OSError("gone")
        self.sent.append(message)
        self._news.set()
        if message["type"] == "websocket.close":
            self.close()

    def say(self, text):
        self._inbox.put_nowait({"type": "websocket.receive", "text": text})

    def close(self):
        self.is_gone = True
        self._inbox.put_nowait({"type": f"{self._type}.disconnect", "code": 1000})

    async def until(self, condition):
        while not condition():
            assert not self.view.done(), (self.view.result(), self.sent)
            self._news.clear()
            await self._news.wait()

    @property
    def body(self):
        return b"".join(message.get("body", b"") for message in self.sent)

    @property
    def has_ended(self):
        return self.sent[-1].get("more_body", False) is False

    async def messages(self, count):
        """Wait for so many messages; return all, as a page gets them."""
        await self.until(lambda: len(self._texts()) >= count)
        return [json.loads(text) for text in self._texts()]

    async def values(self, count):
        return [message["value"] for message in await self.messages(count)]

    def _texts(self):
        if self._type == "websocket":
            return [message["text"] for message in self.sent if "text" in message]
        return parsed(self.body)[0]


def parsed(body):
    """Return the data that `onmessage` gets, and the last id.

    Like Firefox, and unlike the HTML standard, it takes an id only from an event with data.
    """
    events, data, name, seen, last = [], [], "", None, None
    for line in re.split(r"\r\n|\r|\n", body.decode())[:-1]:
        field, _, value = line.partition(":")
        assert field in ("", "data", "event", "id", "retry"), line
        if not line:
            events += ["\n".join(data)] if data and not name else []
            data, name, last = [], "", seen if data else last
        elif field == "event":
            name = value
        elif field == "data":
            data.append(value.removeprefix(" "))
        elif field == "id":
            seen = value.removeprefix(" ")
    return events, last
