"""What the type checker knows of `run.child`; never run."""

from __future__ import annotations

from typing import assert_type

from clusterkit import TaskRun, aio, saga


class Mail(aio.DurableEntity[None], kind="mail"):
    @saga(public=True)
    async def send(self, run: TaskRun, to: str, *, name: str = "") -> int:
        return len(to + name)

    @saga
    async def tidy(self, run: TaskRun) -> None: ...


class Batch(aio.DurableEntity[None], kind="batch"):
    @saga
    async def send_all(self, run: TaskRun) -> None:
        mail, batch = self.node.entity(Mail, 1), self.node.entity(Batch, 1)
        assert_type(await run.child("a", mail, Mail.send, "ann", name="Ann"), int)
        await run.child("b", mail, Mail.send, 1)  # type: ignore[call-overload]
        await run.child("c", mail, Mail.send)  # type: ignore[call-overload]
        await run.child("d", mail, Mail.tidy)  # type: ignore[call-overload]
        await run.child("e", batch, Mail.send, "ann")  # type: ignore[call-overload]
