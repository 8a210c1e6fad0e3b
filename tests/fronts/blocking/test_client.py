"""Clients of a cluster, as any thread uses them."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from clusterkit import blocking
from clusterkit.errors import ConfigError, NodeDown, WrongCookie
from clusterkit.events import EventsLost, ServiceUp
from tests.fronts.aio.running import COOKIE, HERE, Store


def hub(name="a", **options):
    options = HERE | {"actors": {"store": Store}} | options
    return blocking.create_cluster(name, **options)


def client_of(*nodes):
    return blocking.create_client(
        "web", nodes=[node.address for node in nodes], cookie=COOKIE
    )


def test_any_thread_calls_actors_of_the_connected_node():
    with hub() as a, client_of(a) as client:
        store = client.ref(Store, "store")
        with ThreadPoolExecutor(8) as pool:
            counts = pool.map(lambda n: store.call(Store.put, n, n), range(50))
            assert sorted(counts) == list(range(1, 51))
        store.cast(Store.note, "x")
        client.cast("store", "note", "y")
        assert {"x", "y"} < set(client.call("store@a", "read"))
        with store.stream(Store.double) as numbers:
            numbers.send({"n": 4})
            assert next(numbers) == {"twice": 8}
        with client.stream("store", "double") as numbers:
            assert numbers.finish() == "done"
        (answer,) = client.multi_call(None, "store", Store.put, "z", 1)
        assert (answer.node, answer.value) == ("a", 53)
        assert client.owner("key").id == client.connected_to == "a"


def test_a_reference_to_the_connected_node_can_be_sent():
    with hub() as a, client_of(a) as client:
        store = client.ref(Store, "store")
        store.call(Store.put, "me", store.to_send())
        assert store.call(Store.read)["me"].node == "a"


def test_a_client_learns_that_its_next_node_may_have_missed_events():
    with hub() as a, hub("b", seeds=[a.address]) as b:
        while min(len(node.members.alive()) for node in (a, b)) < 2:
            time.sleep(0.001)
        with client_of(a, b) as client, client.events(ServiceUp) as events:
            former, other = (a, b) if client.connected_to == "a" else (b, a)
            former.shutdown()
            assert next(events) == EventsLost(0)
            assert client.connected_to == other.name
            other.services.advertise("db")
            assert next(events).name == "db"


def test_calls_and_casts_wait_for_a_node_that_restarts():
    with ExitStack() as stack:
        with hub() as a:
            client = stack.enter_context(client_of(a))
        while client.connected_to is not None:
            time.sleep(0.001)
        pool = stack.enter_context(ThreadPoolExecutor(2))
        answer = pool.submit(client.call, "store", "put", "x", 1)
        cast = pool.submit(client.cast, "store", "note", "y")
        stack.enter_context(hub(port=a.port))
        cast.result()
        assert answer.result() in {1, 2}
        assert client.call("store", "read") == {"x": 1, "y": True}


def test_a_handler_of_a_channel_runs_in_a_thread():
    with hub() as a, client_of(a) as client:
        seen, done = [], threading.Event()

        def handle(message):
            seen.append((message.value, client.call("store", "put", "x", 1)))
            done.set()

        a.channels.send("news", "hello", keep=True)
        client.channels.join("news", handle, kept=True)
        assert done.wait(60)
        assert seen == [("hello", 1)]
        assert client.channels.leave("news")


def test_a_refused_client_raises_the_reason():
    with hub() as a:
        nodes = [a.address]
        with pytest.raises(WrongCookie):
            blocking.create_client("web", nodes=nodes, cookie="other").__enter__()


def test_a_process_client_and_a_process_node_may_have_the_same_name():
    with hub() as a:
        options = {"nodes": [a.address], "cookie": COOKIE}
        node = blocking.process_node("same", **HERE)
        first = blocking.process_client("same", **options)
        assert first.call("store", "put", "x", 1) == 1
        second = blocking.process_client(name="same", **options)
        with pytest.raises(NodeDown, match="client has ended"):
            first.call("store", "read")
        assert second.call("store", "put", "y", 1) == 2
        assert node.members.alive() == ("same",)
        second.close()
        node.close()


def test_the_name_may_be_given_by_keyword():
    with blocking.create_cluster(name="a", **HERE) as node:
        assert node.name == "a"
    with pytest.raises(ConfigError, match="nodes"):
        blocking.create_client(name="web", nodes=[], cookie=COOKIE).__enter__()
