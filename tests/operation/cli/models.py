"""A pool whose `init` waits or fails, as files in the current folder say."""

from __future__ import annotations

from pathlib import Path

import trio

from clusterkit import Worker, call
from tests.waiting import eventually


class Model(Worker, kind="model", per_host=1):
    async def init(self):
        name = self.node.name
        await trio.Path(f"{name}.began").touch()
        await eventually(lambda: not Path(f"{name}.slow").exists())
        if await trio.Path(f"{name}.broken").exists():
            raise OSError("no model")

    @call
    async def predict(self):
        await trio.sleep(0.05)
        return self.node.name
