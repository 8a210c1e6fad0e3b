"""An actor that calls and casts to its like on other nodes, and notes that in files."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from clusterkit import GenServer, call, cast
from clusterkit.errors import ActorDown, NodeDown, NoSuchActor


def notes(what, sender, receiver):
    """Return the numbers that were `sent`, `handled` or `answered` between two nodes."""
    path = Path.home() / f"{what}-{sender}-{receiver}"
    return path.read_text().split() if path.exists() else []


def note(what, sender, receiver, number):
    with (Path.home() / f"{what}-{sender}-{receiver}").open("a") as file:
        file.write(f"{number}\n")


class Listener(GenServer):
    @cast
    def put(self, number):
        note("handled", self.caller.node, self.node.name, number)

    @call
    def echo(self, number):
        return number


class Talker(GenServer):
    def init(self):
        self.send_after(0.005, "tick")

    async def handle_info(self, message):
        await self.talk()
        self.send_after(0.005, "tick")

    async def terminate(self, reason):
        await self.talk()

    async def talk(self):
        me = self.node.name
        if (Path.home() / "quiet").exists():
            note("quiet", me, me, 1)
            return
        for other in self.node.ring.weights().keys() - {me}:
            number = len(notes("sent", me, other))
            await self.node.cast(f"listener@{other}", "put", number)
            note("sent", me, other, number)
            with suppress(ActorDown, NodeDown, NoSuchActor):  # it restarts
                echo = await self.node.call(f"listener@{other}", "echo", number)
                note("answered", me, other, echo)
