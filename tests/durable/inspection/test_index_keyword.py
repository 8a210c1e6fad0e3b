"""The class keyword `index`."""

from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from typing import Literal, NotRequired, TypedDict

import pytest
from pydantic import SecretStr

from clusterkit import DurableEntity, aio
from clusterkit.actors.durable import indexes_of
from clusterkit.errors import ConfigError


@dataclass
class Open:
    status: Literal["open"]
    user: str
    price: Decimal
    wait: timedelta
    tags: list[str]
    token: SecretStr


@dataclass
class Paid:
    status: Literal["paid"]
    user: str


class Sparse(TypedDict):
    user: NotRequired[str]


@pytest.mark.parametrize(
    ("state", "index", "text"),
    [
        (Open, "user", "must be a list"),
        (Open, ("status", "user"), "must be a list"),  # one index, or two?
        (Open, [()], "must be a list"),
        (Open, [1], "must be a list"),
        (Open, [("user", "user")], "different fields"),
        (Open, [tuple("abcde")], "up to 4"),
        (Open, ["usr"], "Open has no such field; it has status, user"),
        (Open, ["price"], "it is Decimal; an index takes"),
        (Open, ["wait"], "it is timedelta"),
        (Open, ["tags"], "an index takes"),
        (Open, ["token"], "it is SecretStr"),
        (Open | Paid, ["price"], "Paid has no such field"),
        (Sparse, ["user"], "may lack it"),
        (dict[str, int], ["user"], "no class with fields"),
    ],
)
def test_the_class_statement_refuses_a_mistake(state, index, text):
    with pytest.raises(ConfigError, match=text):

        class Order(DurableEntity[state | None], index=index):
            pass


def test_a_field_of_all_classes_of_a_union_counts_and_a_subclass_inherits():
    class Order(aio.DurableEntity[Open | Paid | None], index=[("status", "user")]):
        pass

    class Heir(Order):
        pass

    class Without(Order, index=[]):
        pass

    [index] = indexes_of(Heir)
    assert index.prefix(["paid", "ann"]) == b"tpaid\0tann\0"
    assert indexes_of(Without) == ()


def test_a_mixin_still_gets_its_own_keyword_of_that_name():
    seen = []

    class Searchable:
        def __init_subclass__(cls, index=None, **others):
            super().__init_subclass__(**others)
            seen.append(index)

    class Order(DurableEntity[Paid | None], Searchable, kind="order", index="orders-1"):
        pass

    assert (seen, indexes_of(Order)) == (["orders-1"], ())
