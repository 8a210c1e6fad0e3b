"""`entity check` names an enum for which a host would not start, also without a running class."""

from enum import Enum

import pytest

from clusterkit import DurableEntity
from clusterkit.cli.entity import check as command


def release(members):
    class Order(
        DurableEntity[Enum("Status", members, module=__name__) | None], kind="order"
    ):
        pass

    return Order


Running, Shifted = release("NEW PAID"), release("NEW HELD PAID")


@pytest.mark.parametrize("options", [[], ["--stored-only"]])
async def test_a_moved_value_is_named_once(
    start_node, cli, sqlite_url, monkeypatch, options
):
    monkeypatch.setattr(command, "_checked", set())
    async with start_node("foo", entities=[Running], store=sqlite_url) as foo:
        ran = await cli(
            "-p", foo.port, "entity", "check", "order", f"{__name__}:Shifted", *options
        )
    assert ran.status == 1
    assert (
        ran.err.count(
            "gives the value of PAID to HELD; no order is safe: keep PAID = 2"
        )
        == 1
    )
