"""Which `process_node` or `process_client` ends the one before it."""

import socket
from contextlib import closing

import pytest

from clusterkit import blocking
from clusterkit.errors import NodeDown
from tests.fronts.aio.running import COOKIE, HERE


@pytest.fixture(scope="module")
def hubs():
    with blocking.create_cluster("a", **HERE) as a:
        with blocking.create_cluster("b", **HERE) as b:
            yield {"a": a.address, "b": b.address}


def has_ended(front):
    try:
        front.kernel.links()
    except NodeDown:
        return True
    return False


@pytest.mark.parametrize(
    ("before", "after", "ends"),
    [("a", "b", False), ("a", "ab", False), ("ab", "ba", True)],
)
def test_a_client_ends_one_with_its_name_and_nodes(hubs, before, after, ends):
    def made(names):
        nodes = (hubs[name] for name in names)
        return closing(blocking.process_client("web-{pid}", nodes=nodes, cookie=COOKIE))

    with made(before) as first:
        assert first.connected_to in before
        with made(after) as second:
            assert second.connected_to in after
            assert has_ended(first) == ends


@pytest.mark.parametrize(
    ("before", "after", "ring", "ends"),
    [("a", "b", "ring", False), ("", "", "other", False), ("a", "ab", "ring", True)],
)
def test_a_node_ends_one_with_its_name_in_its_cluster(hubs, before, after, ring, ends):
    def made(names, **options):
        seeds = [hubs[name] for name in names]
        return closing(
            blocking.process_node("n-{random}", **HERE, seeds=seeds, **options)
        )

    with made(before) as first:
        assert first.is_ready
        with made(after, ring=ring):
            assert has_ended(first) == ends


def test_a_node_ends_one_with_its_name_whose_port_it_needs():
    with socket.create_server(("127.0.0.1", 0)) as free:
        options = {"port": free.getsockname()[1], "cookie": COOKIE}
    with closing(blocking.process_node("cell", **options)) as first:
        assert first.is_ready
        with closing(blocking.process_node("cell", **options, ring="other")) as second:
            assert second.gossip.name == "other"
            assert has_ended(first)
