"""A lobby that exists once in the whole cluster, and a game that ends itself.

These are only the entities. All callers use the key "main", so one of the hosts
runs the lobby, and another takes over when that one stops or crashes.
"""

from clusterkit import aio, call


class Lobby(aio.DurableEntity[list[str]], kind="lobby"):
    @call
    def enter(self, player: str) -> list[str]:
        self.state.append(player)
        return self.state


async def enter(node: aio.AioNode, player: str) -> list[str]:
    return await node.entity(Lobby, "main").call(Lobby.enter, player)


class Game(aio.StatefulEntity[int | None], kind="game"):
    @call
    def move(self) -> int:
        self.state = (self.state or 0) + 1
        return self.state

    @call
    def finish(self) -> None:
        self.state = None  # None deletes the stored state
        self.exit()
