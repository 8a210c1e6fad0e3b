"""Which differences between the arguments of two starts count."""

from collections import deque
from dataclasses import dataclass, field
from functools import partial
from time import gmtime
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from clusterkit.sagas.steps.arguments import (
    ArgumentSnapshot,
    copies_of,
    digest,
)


@dataclass(frozen=True)
class Payment:
    id: object
    remark: object = field(default="", compare=False)


@dataclass
class Basket:
    item: object
    remark: object = field(default="", compare=False)


@dataclass(slots=True)
class Slotted:
    item: object


@dataclass(eq=False)
class Service:
    calls: object


class Line(NamedTuple):
    id: object


def differs(make):
    return digest(len, [make(1)], b"") != digest(len, [make(2)], b"")


def test_a_digest_is_the_same_in_each_release():
    assert digest(len, ["order-1", 255], b"") == "25e2c584"


@pytest.mark.parametrize(
    "make",
    [
        *(float, bytes, gmtime, Basket, Service, partial(Payment, "id")),
        lambda n: Payment([n]),
        lambda n: SimpleNamespace(_fields=(), id=n),
    ],
)
def test_a_digest_ignores_what_may_change_without_harm(make):
    assert not differs(make)


@pytest.mark.parametrize("size", [199, 200, 201])
def test_a_digest_looks_at_up_to_200_nested_values(size):
    assert differs(lambda n: [n] * size) == (size <= 200)
    assert differs(lambda n: [[n] * (size - 51), *range(50)]) == (size <= 200)
    assert differs(lambda n: [[0] * size, n])


def test_a_digest_ignores_the_fields_of_a_callable_object():
    assert digest(Payment("id"), [], b"") == ""


def test_a_try_gets_a_copy_of_each_level():
    def arguments():
        return 1, [0, [1]], {"a": 0, "b": deque([{2}])}, {(3,)}, frozenset({(4,)})

    copies = copies_of(given := arguments())
    assert copies == given
    for inner in copies[1][1], copies[2]["b"][0], copies[3]:
        inner.clear()
    assert given == arguments()


def test_a_snapshot_has_the_first_contents_of_what_no_other_run_shares():
    shared, own, ring = Basket("shared"), Basket("a", "remark"), ["b"]
    ring.append(ring)
    root = [shared, own, ring, Slotted("c"), {"d": Line("e")}, partial(len, "f"), 0.5]
    first, second = ArgumentSnapshot(), ArgumentSnapshot()
    first.add(root)
    second.add([shared])
    own.item = "changed"
    first.add([own])
    assert first.texts(root, second) == {*"abcdef"}
