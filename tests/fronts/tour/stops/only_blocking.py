"""What only `clusterkit.blocking` has. These stops use it without an adapter."""

import sqlite3
from contextlib import closing

import pytest

from clusterkit import blocking
from clusterkit.errors import EncodeError, NodeDown
from tests.fronts.tour.adapter import original
from tests.fronts.tour.counter import Counter
from tests.fronts.tour.fronts import PATIENCE, until
from tests.fronts.tour.stops.durable import Account, with_accounts
from tests.fronts.tour.stops.streams import Room
from tests.fronts.tour.visit import Needs


@Needs(apis=["blocking"], store=True)
async def one_for_each_process(node, folder):
    cookie, runs = folder / "cookie", []
    worker = blocking.process_node(
        "worker", port=0, seeds=[node.address], cookie=cookie, store=folder / "store.db"
    )
    client = blocking.process_client("script", nodes=[node.address], cookie=cookie)
    with closing(worker), closing(client):
        assert await node.members.alive() == ("foo",)
        worker.once("migrate", runs.append).wait()
        assert len(runs) == 1
        for sender in (client, worker):
            assert sender.call("counter@foo", "where") == "counter@foo"
            sender.close()
            with pytest.raises(NodeDown):
                sender.call("counter@foo", "where")


@Needs(apis=["blocking"], store=True)
async def keys_in_tables(node):
    table = original(node).store.table("shop")
    table.set("tea", None)
    assert "tea" in table
    assert "jam" not in table


@Needs(apis=["blocking"])
async def references_in_messages(senders):
    for sender in map(original, senders):
        counter = sender.ref(Counter, "counter")
        with pytest.raises(EncodeError, match=r"send value\.to_send\(\)"):
            counter.call(Counter.ask, counter)


@Needs(apis=["blocking"], actors={"room": Room})
async def updates_with_a_timeout(node):
    room = original(node).ref(Room, "room")
    with room.subscribe(Room.lines) as updates:
        assert updates.next(PATIENCE).value == "silence"
        with pytest.raises(TimeoutError):
            updates.next(0.01)
        room.call(Room.say, "hello")
        assert updates.next(PATIENCE).value == "hello"


@with_accounts(apis=["blocking"])
async def posts_in_transactions(node, folder):
    with closing(sqlite3.connect(folder / "store.db")) as db:
        blocking.using(db).entity(Account, "ann").post(Account.deposit, 100)
        db.rollback()
        blocking.using(db).entity(Account, "ann").post(Account.deposit, 5)
        db.commit()
    await until(lambda: node.call("account/ann", "balance"), 5)
