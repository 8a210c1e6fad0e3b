"""An entity on asyncio that publishes what it is given on a feed."""

from typing import Annotated

from fastapi import Depends

from clusterkit import ActorRef, aio, call, feed
from clusterkit.aio import web
from clusterkit.errors import Rejected


class Private(Rejected):
    code = "web_private"
    http_status = 403


class Board(aio.Entity, kind="board"):
    def __init__(self):
        self.count = 0

    @feed
    def events(self) -> object:
        if self.key == "private":
            raise Private("members only")
        return self.count

    @call
    def put(self, *values) -> None:
        if values == ("no",):
            raise Rejected("not that")
        for value in values:
            self.count += 1
            self.events.publish(value)

    @call
    def who(self) -> list[str]:
        return sorted(self.events.watchers)


TheBoard = Annotated[ActorRef[Board], Depends(web.entity(Board))]
