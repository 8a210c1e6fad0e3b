"""Proxies and `cast_nowait` from plain threads, on nodes and clients."""

import threading
from contextlib import closing, contextmanager

import pytest
import trio

from clusterkit import Config, Entity, GenServer, blocking, call, cast
from clusterkit.errors import CallTimeout, ConfigError, EncodeError, MailboxFull
from tests.fronts.aio.running import COOKIE, HERE, Store


class Notes(GenServer):
    mailbox = 2

    def __init__(self):
        self.notes = []

    @cast
    def note(self, value):
        self.notes.append(value)

    @call
    def read(self):
        return self.notes

    @cast
    async def stall(self):
        STALLED.set()
        await trio.sleep_forever()

    @call(concurrent=True)
    async def never(self):
        await trio.sleep_forever()


class Cart(Entity):
    @call
    def which(self):
        return self.key


STALLED = threading.Event()


@contextmanager
def opened(kind):
    """Yield a front of this kind, in a cluster whose node `hub` has the actors."""
    actors = {"notes": Notes, "store": Store}
    options = {**HERE, "actors": actors, "entities": {"cart": Cart}}
    if kind == "process_node":
        with closing(blocking.process_node("hub", **options)) as node:
            yield node
        return
    with blocking.create_cluster("hub", **options) as hub:
        reach = {"nodes": [hub.address], "cookie": COOKIE}
        if kind == "node":
            yield hub
        elif kind == "client":
            with blocking.create_client("web", **reach) as client:
                yield client
        else:
            with closing(blocking.process_client("web", **reach)) as client:
                yield client


@pytest.mark.parametrize("kind", ["node", "client", "process_node", "process_client"])
def test_proxies_and_cast_nowait_send_copies_in_order(kind):
    with opened(kind) as front:
        notes = front.proxy(Notes, "notes", at="hub")
        ref, value = front.ref(Notes, "notes", at="hub"), [1]
        assert notes.note(value=value) is None
        assert notes.read() == [[1]]
        ref.cast_nowait(Notes.note, value)
        value.append(2)
        notes.read().clear()
        assert notes.read() == [[1], [1]]
        assert front.proxy(Notes, ref).read() == [[1], [1]]
        assert front.proxy(Notes, ref.to_send()).read() == [[1], [1]]
        assert front.proxy(Store, "store", at="hub").put("x", 1) == 1
        assert front.proxy(Cart, "cart", key="a/b").which() == "a/b"
        cart = front.ref(Cart, "cart", key="c").to_send()
        assert front.proxy(Cart, cart).which() == "c"


def test_a_proxy_has_the_timeout_of_its_reference_and_refuses_mistakes():
    with opened("node") as node:
        ref = node.ref(Notes, "notes")
        for short in (ref.within(0.01), ref.to_send().within(0.01)):
            with pytest.raises(CallTimeout, match=r"0\.01 s"):
                node.proxy(Notes, short).never()
        with pytest.raises(ConfigError, match="leave out at='hub'"):
            node.proxy(Notes, ref, at="hub")
        with pytest.raises(TypeError, match="needs the actor's class"):
            node.proxy("Notes", "notes")
        with pytest.raises(AttributeError, match="'notes' is not a handler"):
            _ = node.proxy(Notes, ref).notes
        with pytest.raises(TypeError, match="is a stream"):
            node.proxy(Store, "store").double()
        with pytest.raises(EncodeError, match="send a reference"):
            ref.cast(Notes.note, node.proxy(Notes, ref))


def test_cast_nowait_raises_where_cast_would_wait():
    STALLED.clear()
    config = Config(drain_timeout=0.1, busy_wait=1000)
    with blocking.create_cluster("a", **HERE | {"config": config}) as node:
        ref = node.start("notes", Notes)
        with pytest.raises(TypeError, match="call"):
            ref.cast_nowait(Notes.read)
        ref.cast_nowait(Notes.stall)
        STALLED.wait()
        ref.cast_nowait(Notes.note, 1)
        ref.cast_nowait(Notes.note, 2)
        with pytest.raises(MailboxFull):
            ref.cast_nowait(Notes.note, 3)
