"""Runs one stop on one front, from the program or inside a handler.

A stop is a public async function in `stops/`. Its parameters say what it needs:

    node      the node foo; inside a handler it is `self.node`
    peer      the node bar, which has met foo
    stranger  the node baz, which has met nobody
    client    a client of foo
    senders   the node and the client, for the methods that both have
    kind      a function that returns a class of actors as the front runs it
    folder    has the files `cookie` and `store.db`, which the nodes share

Each node runs a `Counter` as "counter".
"""

from __future__ import annotations

import inspect
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from dataclasses import dataclass, field

import pytest

from clusterkit import GenServer, call
from tests.fronts.tour.counter import Counter
from tests.fronts.tour.fronts import ADAPTERS, MODULES, PATIENCE, relayed, until

PLACES = ("program", "handler")
NAMES = {"node": "foo", "peer": "bar", "stranger": "baz"}


@dataclass
class Needs:
    """Decorates a stop that needs more than its parameters say.

    Attributes:
        entities: The kinds that each node hosts.
        actors: Further actors of each node.
        store: Whether the nodes have a store.
        options: Takes the folder, and returns further arguments for foo.
        errors: The errors that the stop makes a node log. Any other fails it.
        apis: The APIs that have what the stop uses.
        places: Where that can be used.
    """

    entities: tuple = ()
    actors: dict = field(default_factory=dict)
    store: bool = False
    options: object = None
    errors: tuple = ()
    apis: tuple = tuple(MODULES)
    places: tuple = PLACES

    def __call__(self, stop):
        stop.needs = self
        return stop


def needs_of(stop):
    return getattr(stop, "needs", Needs())


class Guide(GenServer):
    """Runs a stop inside its handler."""

    def __init__(self, body):
        self.body = body
        self.error = None

    @call
    async def lead(self):
        try:
            await self.body(self.node)
        except (Exception, pytest.fail.Exception) as error:
            self.error = error  # the program raises it, with its traceback
        return threading.get_ident()


class Visit:
    def __init__(self, stop, front, folder):
        self.stop = stop
        self.front = front
        self.folder = folder
        self.parameters = inspect.signature(stop).parameters.keys()
        self.cookie = folder / "cookie"

    async def run(self, place):
        self.cookie.touch(0o600)
        self.cookie.write_text("the-cookie-of-the-tour\n")
        async with AsyncExitStack() as stack:
            nodes = {
                role: await stack.enter_async_context(self._node(name))
                for role, name in NAMES.items()
                if role == "node" or role in self.parameters
            }
            if peer := nodes.get("peer"):
                assert await nodes["node"].meet(peer.address)
                await until(nodes["node"].members.alive, ("foo", "bar"))
                await until(peer.members.alive, ("bar", "foo"))
            if place == "program":
                await self._call_stop(self.front.program, **nodes)
            else:
                await self._in_handler(**nodes)

    def _node(self, name):
        needs, kind, api = needs_of(self.stop), self.front.kind, self.front.program
        actors = {"counter": Counter, **needs.actors}
        options = needs.options(self.folder) if needs.options and name == "foo" else {}
        entities = options.pop("entities", needs.entities)
        block = MODULES[api].create_cluster(
            name,
            port=0,
            cookie=self.cookie,
            store=self.folder / "store.db" if needs.store else None,
            actors={name: kind(cls) for name, cls in actors.items()},
            entities=[kind(cls) for cls in entities] or None,
            **options,
        )
        return ADAPTERS[api](block)

    def _client(self, api, node):
        in_loop = self.front.program == self.front.handler == "aio"
        block = MODULES[api].create_client(
            "visitor",
            nodes=[node.address],
            cookie=self.cookie,
            **({"run_in": "loop"} if in_loop else {}),
        )
        return ADAPTERS[api](block)

    async def _in_handler(self, node, **others):
        api = self.front.handler
        with ThreadPoolExecutor(1) as thread:
            if api != self.front.program:
                others = {role: relayed(each, thread) for role, each in others.items()}
            guide = self.front.kind(Guide)(
                lambda own: self._call_stop(api, ADAPTERS[api](own), **others)
            )
            ref = await node.start("guide", guide)
            ran_in = await ref.within(2 * PATIENCE).call(Guide.lead)
        if guide.error:
            raise guide.error
        assert (ran_in == threading.get_ident()) == (api == self.front.program)

    async def _call_stop(self, api, node, **others):
        given = {"node": node, "kind": self.front.kind, "folder": self.folder, **others}
        async with AsyncExitStack() as stack:
            if self.parameters & {"client", "senders"}:
                client = await stack.enter_async_context(self._client(api, node))
                given |= {"client": client, "senders": (node, client)}
            await self.stop(**{name: given[name] for name in self.parameters})
