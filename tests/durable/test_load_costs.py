"""A load encodes its state only once, and `find` only to check what the application has made."""

from dataclasses import dataclass, field
from functools import partial
from unittest.mock import patch

import pytest

from clusterkit import DurableEntity, call
from clusterkit.errors import DecodeError
from clusterkit.values.rows.row import StateCodec
from tests.waiting import eventually

from .diaries import STORE, once
from .state.rows import WIRE, codec_of


@dataclass
class Shelf:
    room: int = 1
    books: list[str] = field(default_factory=list)


class Library(DurableEntity[Shelf], kind="library", index=["room"]):
    @call
    def add(self, book):
        self.state.books.append(book)

    @call(read_only=True)
    def leave(self):
        self.exit()

    @call(read_only=True)
    def lend(self):
        self.lent.append(self.state.books)

    @call
    def borrow(self):
        self.state.books = self.lent.pop()

    def __init__(self, lent=None):
        self.lent = lent

    def terminate(self, reason):
        STOPPED.append(self.key)


STOPPED = []


async def stored_library(sim, factory=Library):
    STOPPED.clear()
    node = await sim.start("a", entities=[factory], store=STORE)
    ann = node.entity(Library, "ann")
    await ann.call(Library.add, "Emma")
    await ann.call(Library.leave)
    await eventually(lambda: STOPPED)
    return node, ann


def counted_writes():
    return patch.object(
        StateCodec, "write", autospec=True, side_effect=StateCodec.write
    )


@once
async def test_a_load_encodes_once(sim):
    _, ann = await stored_library(sim)
    with counted_writes() as write:
        await ann.call(Library.add, "Ulysses")
    assert write.call_count == 2  # the second is that of the call


@once
async def test_a_loaded_state_shares_no_part_with_another_entity(sim):
    lent = []
    node, ann = await stored_library(sim, partial(Library, lent))
    bob = node.entity(Library, "bob")
    await ann.call(Library.lend)
    await bob.call(Library.borrow)
    await bob.call(Library.add, "Ulysses")
    for library in ann, bob:
        await library.call(Library.lend)
    assert lent == [["Emma"], ["Emma", "Ulysses"]]


@once
async def test_find_encodes_nothing(sim):
    node, _ = await stored_library(sim)
    with counted_writes() as write:
        page = await node.find(Library, {"room": 1})
    assert [found.state for found in page.items] == [Shelf(1, ["Emma"])]
    assert write.call_count == 0


def test_find_checks_and_copies_what_migrate_returns():
    def found(shelf):
        codec = codec_of(Shelf, 2, lambda *_: shelf)
        return codec.load_value(b'{"version":1,"state":{}}', WIRE, {})

    shelf = Shelf()
    assert found(shelf) == shelf
    assert found(shelf).books is not shelf.books
    with pytest.raises(DecodeError, match=r"state\.room: str where int"):
        found(Shelf("attic"))
