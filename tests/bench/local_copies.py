"""What the copy of a local message costs, beside the codec's round trip for the same value.

    .venv/bin/python tests/bench/local_copies.py [--rounds 30]

An order has 1 kB, an address and nine lines. Each figure is the quickest round, in CPU time.
"""

import argparse
import time
from copy import deepcopy
from dataclasses import asdict, dataclass
from functools import partial

from pydantic import create_model

from clusterkit import register
from clusterkit.values.local_copy import copy_value
from clusterkit.values.packed.headers import array_header
from clusterkit.wire.codec import Codec
from clusterkit.wire.messages import REPLY


@register
@dataclass
class Line:
    sku: str
    title: str
    count: int
    price: float
    tags: list[str]


@register
@dataclass
class Address:
    name: str
    street: str
    city: str
    zip: str


@register
@dataclass
class Order:
    id: int
    note: str
    address: Address
    lines: list[Line]


def model_of(cls, **fields):
    """Return a registered model with the fields of a dataclass."""
    fields = cls.__annotations__ | fields
    return register(create_model(f"{cls.__name__}Model", **fields))


def orders():
    """Return the same order in each form."""
    titles = [f"A rather ordinary article no. {n}" for n in range(9)]
    order = Order(
        123456,
        "leave it at the door, please",
        Address("Alice Example", "12 Long Street", "Springfield", "12345"),
        [
            Line(f"SKU-{n:06}", title, n + 1, 9.99 + n, ["new", "sale"])
            for n, title in enumerate(titles)
        ],
    )
    model = model_of(Order, address=model_of(Address), lines=list[model_of(Line)])
    return {"dict": asdict(order), "dataclass": order, "model": model(**asdict(order))}


def round_trip(codec, value):
    return codec.decode(array_header(1) + codec.encode([REPLY, 0, value]))[0][2]


def seconds_of(function, value, times):
    began = time.process_time()
    for _ in range(times):
        function(value)
    return (time.process_time() - began) / times


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rounds", type=int, default=30)
    rounds = parser.parse_args().rounds
    ways = copy_value, partial(round_trip, Codec(2**24))
    print("| | local copy, µs | codec, µs | ratio |")
    print("|---|--:|--:|--:|")
    for form, order in orders().items():
        many = [deepcopy(order) for _ in range(1000)]
        for label, value, times in (form, order, 200), ("1,000 of them", many, 1):
            assert all(way(value) == value for way in ways)
            pairs = [[seconds_of(w, value, times) for w in ways] for _ in range(rounds)]
            ours, codec = (min(each) * 1e6 for each in zip(*pairs, strict=True))
            print(f"| {label} | {ours:,.1f} | {codec:,.1f} | {ours / codec:.2f} |")


if __name__ == "__main__":
    main()
