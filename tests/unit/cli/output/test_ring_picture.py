"""The picture of the ring."""

from __future__ import annotations

from clusterkit.cli.output.ring_picture import POINTS, RADIUS, bar, draw, marks, owners
from clusterkit.core import HashRing
from clusterkit.node.commands.ring_shares import shares


def test_the_picture_has_its_stated_size():
    lines = draw({"foo": 128}).splitlines()
    assert len(lines) == 2 * RADIUS + 1
    assert max(map(len, lines)) == 4 * RADIUS + 1


def test_one_node_owns_the_whole_circle():
    picture = draw({"foo": 128}).replace("1 node", "")
    assert set(picture) == {"a", " ", "\n"}


def test_points_are_owned_in_proportion_to_shares():
    weights = {"bar": 128, "baz": 64, "foo": 32}
    ring = HashRing.of({f"{name}@-:1": weight for name, weight in weights.items()})
    found = owners(weights, 5_000)
    for name, share in shares(ring).items():
        assert abs(found.count(name) / 5_000 - share) < 0.01


def test_the_first_point_is_the_start_of_the_ring():
    ring = HashRing.of({"bar@-:1": 3, "foo@-:1": 3})
    assert owners({"bar": 3, "foo": 3}, POINTS)[0] == ring.positions()[0][1].id


def test_nodes_beyond_52_share_a_mark():
    found = marks(f"n{i:03}" for i in range(60))
    assert list(found.values())[:2] == ["a", "b"]
    assert list(found.values())[51:] == ["Z"] + ["*"] * 8


def test_the_smallest_share_has_a_visible_bar():
    assert bar(0.0) == "▏"
    assert bar(1.0) == "▇" * 30
