"""Drawn recursive types with unions, and their values of any width and depth."""

import random
import sys
from types import ModuleType

HEADER = """
from __future__ import annotations
from dataclasses import dataclass
from decimal import Decimal
from enum import StrEnum
from typing import Literal, NamedTuple
import attrs
from pydantic import BaseModel
from typing_extensions import TypedDict

class Plan(StrEnum):
    FREE = "free"
    PRO = "pro"

@dataclass(frozen=True)
class Rate:
    plan: Plan
    price: Decimal

@dataclass(frozen=True)
class Tariff:
    rates: tuple[Rate, ...]
"""
RECORDS = {
    "dataclass": "@dataclass\nclass {}:",
    "frozen": "@dataclass(frozen=True)\nclass {}:",
    "slots": "@dataclass(slots=True)\nclass {}:",
    "attrs": "@attrs.define\nclass {}:",
    "model": "class {}(BaseModel):",
    "frozen model": "class {}(BaseModel, frozen=True):",
    "named tuple": "class {}(NamedTuple):",
    "typed dict": "class {}(TypedDict):",
}
LINKS = {
    "list[Node]": list,
    "tuple[Node, ...]": tuple,
    "dict[str, Node]": lambda nodes: {str(n): node for n, node in enumerate(nodes)},
    "list[Node | None] | None": list,
}
LEAVES = {
    "Plan": lambda module: module.Plan.PRO,
    "Plan | int | None": lambda module: module.Plan.FREE,
    "list[Plan]": lambda module: [module.Plan.PRO],
    "dict[Plan, Decimal]": lambda module: {module.Plan.PRO: module.Decimal(1)},
    "str": lambda _: "text",
}
SHARED = {
    "Tariff": lambda module, rates: module.Tariff(tuple(rates)),
    "tuple[Rate, ...]": lambda _, rates: tuple(rates),
    "list[Rate]": lambda _, rates: rates,
}


class Shape:
    """A union `Node` of two tagged classes. Each has a leaf, a shared part and child nodes.

    Attributes:
        handler: A function that takes and returns a `Node`.
    """

    def __init__(self, seed):
        rng = random.Random(seed)
        self.record = [*RECORDS][seed % len(RECORDS)]
        self.link, self.leaf, self.shared = (
            rng.choice([*table]) for table in (LINKS, LEAVES, SHARED)
        )
        fields = [
            f"children: {self.link}",
            f"leaf: {self.leaf}",
            f"shared: {self.shared}",
        ]
        source = HEADER
        for name in "First", "Second":
            # A walk that tries each member of the union may meet the tag last.
            lines = rng.sample([*fields, f"tag: Literal['{name}']"], 4)
            source += "\n    ".join([RECORDS[self.record].format(name), *lines]) + "\n"
        source += "Node = First | Second\ndef handler(node: Node) -> Node: ...\n"
        self.module = sys.modules[f"shape{seed}"] = ModuleType(f"shape{seed}")
        exec(source, vars(self.module))
        self.annotation, self.handler = self.module.Node, self.module.handler
        if "model" in self.record:
            self.module.First.model_rebuild()
            self.module.Second.model_rebuild()

    def __repr__(self):
        return f"<{self.record} with {self.link}, {self.leaf} and {self.shared}>"

    def close(self):
        del sys.modules[self.module.__name__]

    def wide(self, size, *, shares_much):
        """Return a node with many children. With `shares_much`, their shared part is as large."""
        shared = self._shared(size if shares_much else 1)
        return self._node(0, [self._node(n, [], shared) for n in range(size)], shared)

    def deep(self, size, *, shares_much):
        """Return a chain of nodes. With `shares_much`, each has its only child twice."""
        shared, children = self._shared(1), []
        for _ in range(size):
            children = [self._node(1, children, shared)] * (2 if shares_much else 1)
        return children[0]

    def _shared(self, size):
        module = self.module
        rates = [module.Rate(module.Plan.PRO, module.Decimal(n)) for n in range(size)]
        return SHARED[self.shared](module, rates)

    def _node(self, number, children, shared):
        name = ("First", "Second")[number % 2]
        cls = getattr(self.module, name)
        return getattr(cls, "model_construct", cls)(
            tag=name,
            children=LINKS[self.link](children),
            leaf=LEAVES[self.leaf](self.module),
            shared=shared,
        )
