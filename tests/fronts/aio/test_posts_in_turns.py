"""A post in a turn through the program's client, in each thread that it may run in."""

import asyncio
import shutil
from contextlib import suppress
from functools import partial

import pytest

from clusterkit import Rejected, aio, blocking, call
from clusterkit.core.key_placement import Placement

from .running import on_asyncio

COOKIE = "posts"


class Purse(aio.DurableEntity[list[str]], kind="purse"):
    send = None

    @call
    async def pay(self, note: str) -> None:
        await Purse.send(note)
        if note == "undone":
            raise Rejected(note)

    @call
    def take(self, note: str) -> None:
        self.state.append(note)

    @call
    def notes(self) -> list[str]:
        return self.state


def host(store):
    return aio.create_cluster(
        "a", port=0, cookie=COOKIE, entities=[Purse], store=str(store)
    )


async def received(node, receiver, send):
    """Return what arrives of an undone post and a later one, which keep their order."""
    Purse.send = send
    for note in ("undone", "kept"):
        with suppress(Rejected):
            await node.entity(Purse, "ann").call(Purse.pay, note)
    while "kept" not in (
        notes := await receiver.entity(Purse, "bob").call(Purse.notes)
    ):
        await asyncio.sleep(0.005)
    return notes


@pytest.mark.parametrize("where", ["loop", "thread"])
@on_asyncio
async def test_the_post_of_an_asyncio_client_joins_the_turn(tmp_path, where):
    async with (
        host(tmp_path / "a.db") as node,
        aio.create_client(
            "web", nodes=[node.address], cookie=COOKIE, run_in=where
        ) as client,
    ):
        bob = client.entity(Purse, "bob")
        assert await received(node, node, lambda note: bob.post(Purse.take, note)) == [
            "kept"
        ]


@pytest.mark.parametrize("is_in_thread", [True, False])
@on_asyncio
async def test_the_post_of_a_blocking_client_joins_the_turn(tmp_path, is_in_thread):
    async with host(tmp_path / "a.db") as node:
        block = blocking.create_client("web", nodes=[node.address], cookie=COOKIE)
        bob = (await asyncio.to_thread(block.__enter__)).entity(Purse, "bob")

        async def send(note):
            if is_in_thread:
                await asyncio.to_thread(bob.post, Purse.take, note)
            else:
                bob.post(Purse.take, note)

        try:
            assert await received(node, node, send) == ["kept"]
        finally:
            await asyncio.to_thread(block.__exit__, None, None, None)


@on_asyncio
async def test_a_cluster_on_a_copy_of_the_store_is_another_one(tmp_path):
    async with host(tmp_path / "a.db"):
        pass
    shutil.copy(tmp_path / "a.db", tmp_path / "copy.db")
    async with (
        host(tmp_path / "a.db") as node,
        host(tmp_path / "copy.db") as far,
        aio.create_client("web", nodes=[far.address], cookie=COOKIE) as client,
    ):
        bob = client.entity(Purse, "bob")
        notes = await received(node, far, lambda note: bob.post(Purse.take, note))
        assert notes == ["undone", "kept"]


@on_asyncio
async def test_a_blocking_client_without_a_view_finds_its_cluster_first(tmp_path):
    async with host(tmp_path / "a.db") as node:
        block = blocking.create_client("web", nodes=[node.address], cookie=COOKIE)
        client = await asyncio.to_thread(block.__enter__)
        bob, router = client.entity(Purse, "bob"), client._bridge.thread.runtime.router
        view, changed = router.placement, router.changed

        async def view_arrives():
            router.place(view)

        def send(note):
            router.placement, router.changed = Placement(), view_arrives
            router._owners.clear()
            bob.post(Purse.take, note)
            router.changed = changed

        try:
            assert await received(node, node, partial(asyncio.to_thread, send)) == [
                "kept"
            ]
        finally:
            await asyncio.to_thread(block.__exit__, None, None, None)
