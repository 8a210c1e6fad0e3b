"""A program whose classes have gained fields. The host `old` still runs it without them.

Each value goes from the `Depot` on a new host through a relay on the old host, and back.
"""

import sys
from dataclasses import dataclass, field
from typing import NamedTuple

import attrs
import pydantic

from clusterkit import DurableEntity, aio, call, saga

IS_NEW = "old" not in sys.argv


@dataclass
class Stamp:
    cents: int


@dataclass
class Box:
    card: str
    if IS_NEW:
        stamp: Stamp | None = None  # only a new host can read this class


class Label(pydantic.BaseModel):
    box: Box
    if IS_NEW:
        note: str = ""


@attrs.define
class Seal:
    number: int
    if IS_NEW:
        note: str = ""


class Size(NamedTuple):
    grams: int
    if IS_NEW:
        note: str = ""


@dataclass
class Parcel:
    label: Label
    seals: list[Seal]
    size: Size


@dataclass
class Arrivals:
    parcels: dict[str, str] = field(default_factory=dict)


def parcel(card="4242"):
    label = Label(box=Box(card, Stamp(85)), note="fragile")
    return Parcel(label, [Seal(1, "red")], Size(20, "flat"))


class Depot(DurableEntity[Arrivals], kind="depot"):
    async def post_all(self, way: str) -> None:
        for relay in TrioRelay, AioRelay:
            for handler in relay.post_on, relay.start_saga, relay.queued:
                name = f"{way} {relay.__name__} {handler.event}"
                await self.node.entity(relay, "1").post(handler, name, parcel())

    @call
    async def send(self) -> None:
        await self.post_all("turn")
        await self.send_outside.start()

    @saga
    async def send_outside(self, run) -> None:
        await run.step("post", self.post_all, "outside")

    @call
    def arrive(self, name: str, got: Parcel) -> None:
        self.state.parcels[name] = "whole" if got == parcel("blank") else repr(got)

    @saga(public=True, undo=False)
    async def receive(self, run, name: str, got: Parcel) -> None:
        await run.update("arrive", self.note, name, got)

    def note(self, name: str, got: Parcel) -> None:
        self.arrive(name, got)

    @call
    def arrivals(self) -> dict[str, str]:
        return self.state.parcels


class Relay:
    """Blanks the card in place, and passes the parcel on in each way."""

    def depot(self):
        return self.node.entity(Depot, "1")

    @call
    async def post_on(self, name: str, got: Parcel) -> None:
        got.label.box.card = "blank"
        await self.depot().post(Depot.arrive, name, got)

    @call
    async def start_saga(self, name: str, got: Parcel) -> None:
        await self.keyed[name].start(name, got)

    @saga
    async def keyed(self, run, name: str, got: Parcel) -> None:
        got.label.box.card = "blank"
        await run.child("receive", self.depot(), Depot.receive, name, got)

    @saga(public=True, queue=True)
    async def queued(self, run, name: str, got: Parcel) -> None:
        got.label.box.card = "blank"
        await run.child("receive", self.depot(), Depot.receive, name, got)


class TrioRelay(Relay, DurableEntity[int], kind="trio_relay"):
    pass


class AioRelay(Relay, aio.DurableEntity[int], kind="aio_relay"):
    pass
