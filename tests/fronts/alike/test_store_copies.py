"""The store keeps the same parts of a value, whichever front has passed it."""

import threading
from collections import deque

import pytest
from pydantic import BaseModel, PrivateAttr, SecretStr

from clusterkit import register
from tests.fronts.alike.keepers import on_each_front, run_on_node


class Customer(BaseModel):
    tags: list[str]
    _recent: deque = PrivateAttr(default_factory=deque)
    _of_process: object = None


@on_each_front
@pytest.mark.parametrize(
    "of_process", [None, SecretStr("sesame"), threading.Lock()], ids=type
)
def test_private_attributes_are_stored_without_what_belongs_to_the_process(
    front, of_process, tmp_path, own_names
):
    register(Customer)
    ann, loaded = Customer(tags=["new"]), []
    ann._recent.append("tea")
    ann._of_process = of_process

    async def work(node):
        table = node.store.table("customers")
        await table.set("set", ann)
        await table.set_field("hash", "ann", value=ann)
        await node.store.save("customer", "ann", 0, ann)
        loaded.append(await table.setdefault("default", ann))
        ann.tags.append("changed")
        loaded.extend([await table.get("set"), await table.get_field("hash", "ann")])
        loaded.append((await node.store.load("customer", "ann"))[1])

    run_on_node(front, "program", work, store=str(tmp_path / "app.db"))
    parts = [(each.tags, [*each._recent], each._of_process) for each in loaded]
    assert parts == [(["new"], ["tea"], None)] * 4
