"""The state of a `StatefulEntity` has its type, and an `Entity` may have its own `state`."""

from dataclasses import dataclass
from typing import assert_type

from clusterkit import ActorRef, Entity, StatefulEntity, aio, call


@dataclass
class Game:
    round: int = 0


class Room(StatefulEntity[Game], kind="room", version=2):
    @call(read_only=True)
    def get(self) -> Game:
        assert_type(self.state, Game)
        self.state.round = "1"  # type: ignore[assignment]
        return self.state


class Seat(aio.StatefulEntity[Game | None], kind="seat"):
    def initial(self) -> Game:
        return Game()

    @call
    def leave(self) -> None:
        assert_type(self.state, Game | None)
        self.state = None


class Door(Entity, kind="door"):
    def __init__(self) -> None:
        self.state = 0

    @call
    def open(self) -> None:
        self.state = "open"  # type: ignore[assignment]


async def play(room: ActorRef[Room]) -> None:
    assert_type(await room.call(Room.get), Game)


class Stats(StatefulEntity[int], kind="stats", always=["main"]):
    async def init(self) -> None:
        self.run_every(1, self.tick)

    def tick(self) -> None:
        assert_type(self.state, int)
