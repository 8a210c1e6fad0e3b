"""The first use of a `process_node` or `process_client` behaves like any later one."""

import socket
import threading
from contextlib import ExitStack, closing
from functools import partial

import pytest
import trio

from clusterkit import Config, Entity, GenServer, aio, blocking, call
from clusterkit.errors import (
    CallTimeout,
    ClusterError,
    NodeDown,
    StreamTimeout,
    WrongCookie,
)
from tests.fronts.aio.running import COOKIE, HERE, Store, on_asyncio

# A use that waits for one of these does not end within the test's time limit.
PATIENT = Config(down_after=900, dial_timeout=900, call_timeout=900)


class Cart(Entity):
    @call
    def where(self):
        return self.node.name


@pytest.fixture(scope="module")
def cluster():
    """Yield the address of a seed, whose ring has a second member."""
    options = {**HERE, "actors": {"store": Store}}
    with blocking.create_cluster("hub", **options) as hub:
        with blocking.create_cluster("far", **options, entities={"cart": Cart}) as far:
            far.channels.join("news", lambda message: None)
            far.services.advertise("mail")
            far.state.set("load", 3)
            far.meet(hub.address)
            hub.services.need("mail")
            hub.services.ready()
            yield hub.address


def lazy(kind, address, **options):
    if kind == "client":
        options = {"cookie": COOKIE, **options}
        return closing(blocking.process_client("web", nodes=[address], **options))
    name = "web-{random}"
    return closing(blocking.process_node(name, **HERE, seeds=[address], **options))


def doubled(front):
    with front.stream("store@far", "double") as stream:
        return stream.finish() == "done"


USES = {
    "send": lambda front: front.channels.send("news", "first") == 1,
    "seed": lambda front: front.call("store@hub", "put", "x", 1),
    "member": lambda front: front.ref(Store, "store", at="far").call(Store.put, "x", 1),
    "cast": lambda front: front.cast("store@far", "note", "x") is None,
    "stream": doubled,
    "ping": lambda front: front.ping("far") == "pong",
    "all": lambda f: {"hub", "far"} <= {a.node for a in f.multi_call(None, "x", "y")},
    "owner": lambda front: front.owner("k", kind="cart").id == "far",
    "entity": lambda front: front.cast_nowait("cart/k", "where") is None,
}
OF_NODES = {
    "services": lambda node: node.services.names() == ("mail",),
    "state": lambda node: node.state.value("far", "load") == 3,
    "members": lambda node: {"hub", "far"} <= set(node.members.alive()),
}


@pytest.mark.parametrize("use", USES | OF_NODES)
def test_the_first_use_of_a_node_sees_the_cluster(cluster, use):
    with lazy("node", cluster, config=Config(down_after=30)) as node:
        assert (USES | OF_NODES)[use](node)


@pytest.mark.parametrize("use", USES)
def test_the_first_use_of_a_client_sees_the_cluster(cluster, use):
    with lazy("client", cluster, config=Config(down_after=30)) as client:
        assert USES[use](client)


@on_asyncio
async def test_an_application_with_a_node_is_served_when_that_knows_the_cluster(
    cluster,
):
    scope, seen = {"type": "lifespan", "state": {}}, []

    async def receive():
        return {}

    async def send(message):
        if message["type"] == "lifespan.startup.complete":
            seen.append(await scope["state"]["node"].services.names())

    options = {**HERE, "seeds": [cluster], "config": Config(down_after=30)}
    await aio.with_node(None, "asgi", **options)(scope, receive, send)
    assert seen == [("mail",)]


@pytest.fixture
def silent():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield f"hub@127.0.0.1:{listener.getsockname()[1]}"


def opened(stream):
    with stream:
        stream.result()


def raised(answers):
    raise answers[0].error


TIMED = {
    "call": lambda front: front.call("store@hub", "read", timeout=0.05),
    "ref": lambda f: f.ref(Store, "store", at="hub").within(0.05).call(Store.read),
    "entity": lambda front: front.call("cart/k", "where", timeout=0.05),
    "ping": lambda front: front.ping("hub", timeout=0.05),
    "stream": lambda front: opened(front.stream("store@hub", "double", timeout=0.05)),
    "multi_call": lambda f: raised(f.multi_call(["hub"], "x", "y", timeout=0.05)),
}


@pytest.mark.parametrize("kind", ["node", "client"])
@pytest.mark.parametrize("use", TIMED)
def test_the_first_use_keeps_its_timeout(silent, kind, use, monkeypatch):
    monkeypatch.setattr("clusterkit.blocking.lazy_bridge.GRACE", 0.05)
    with lazy(kind, silent, config=PATIENT) as front:
        with pytest.raises((NodeDown, CallTimeout, StreamTimeout)):
            TIMED[use](front)


def test_the_first_meeting_keeps_its_timeout(silent):
    with lazy("node", silent, config=PATIENT) as node, pytest.raises(NodeDown):
        node.meet(silent, timeout=0.05)


def test_a_silent_seed_does_not_fail_the_first_call_to_an_own_actor(silent):
    with lazy("node", silent, config=PATIENT, actors={"store": Store}) as node:
        assert node.call("store", "read", timeout=1) == {}


def test_the_first_use_does_not_wait_for_a_seed_that_refuses_connections():
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        address = f"hub@127.0.0.1:{bound.getsockname()[1]}"
        with lazy("node", address, config=PATIENT) as node:
            assert node.channels.send("news", "first") == 0


class Slow(Store):
    async def init(self):
        await trio.to_thread.run_sync(self.gate.wait)


def test_a_slow_start_outlives_its_first_use_and_holds_up_no_other_node():
    gate = threading.Event()
    with ExitStack() as stack:
        slow = blocking.process_node("slow", **HERE, actors={"s": partial(Slow, gate)})
        other = blocking.process_node("other", **HERE)
        for end in (slow.close, other.close, gate.set):
            stack.callback(end)
        with pytest.raises(NodeDown, match="has not started") as caught:
            slow.call("s", "put", "x", 1, timeout=0.05)
        assert caught.value.outcome == "not sent"
        assert other.name == "other"
        gate.set()
        assert slow.call("s", "read") == {}


def test_each_use_of_a_refused_client_raises_the_reason(cluster):
    with lazy("client", cluster, cookie="other") as client:
        for _ in range(2):
            with pytest.raises(WrongCookie):
                client.call("store", "read")


def test_an_actor_that_uses_the_global_of_its_starting_node_is_told():
    class Early(GenServer):
        async def init(self):
            node.state.set("x", 1)

    node = blocking.process_node("early", **HERE, actors={"early": Early})
    with closing(node), pytest.raises(ClusterError, match=r"use self\.node"):
        node.ping("early")


def test_the_first_lock_keeps_its_timeout(silent, tmp_path):
    with lazy("node", silent, config=PATIENT, store=tmp_path / "store.db") as node:
        with node.lock("x", timeout=2) as grant:
            grant.check()
