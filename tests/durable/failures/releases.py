"""A release with a fault, and a host that is restarted whenever that fault kills it."""

import trio

from clusterkit.composition.commands.tasks import TasksCommand
from tests.durable.inspection.repairs import TOOL

HOUR, DAY = 3600, 86_400


class Release:
    """Runs the host `a`.

    Attributes:
        is_bad: Whether the fault is there; a rollback clears it.
        kills: How often the host has died.
    """

    def __init__(self, sim):
        self.sim, self.is_bad, self.kills = sim, True, 0
        self._is_dead, self._scope = False, trio.CancelScope()

    @property
    def node(self):
        return self.sim.nodes["a"]

    def die(self):
        """Let the host crash, before it can commit anything more."""
        self._is_dead = True
        self._scope.cancel()

    async def kill(self) -> None:
        """End the process, unless the release was rolled back."""
        if self.is_bad:
            self.die()
            await trio.sleep(100)

    async def live(self, seconds, *, awake=20, skip=None):
        """Let time pass. It skips all but `awake` seconds, or at most `skip` at a time."""
        sim, end = self.sim, self.sim.wall() + seconds
        while (left := end - sim.wall()) > 0:
            with trio.CancelScope() as self._scope:
                if not self._is_dead:
                    await trio.sleep(min(awake, left))
                    await sim.skip(min(max(end - sim.wall(), 0), skip or seconds))
            if self._is_dead:
                await sim.crash("a")
                self._is_dead, self.kills = False, self.kills + 1
                await trio.sleep(2)
                await sim.restart("a")

    async def tasks(self, action="list", **values):
        """Return the answer to the command `tasks`."""
        values = {"timeout": 60, "action": action, **values}
        return await TasksCommand(self.node, self.node._runtime, TOOL, values).run()
