"""The next release of `accounts`, which uses the features that the earlier clusterkit lacks."""

from pathlib import PurePosixPath

import accounts

from clusterkit import TaskRun, Undo, call, saga


class Account(accounts.Account, kind="account", version=2, set_aside=False):
    @staticmethod
    def migrate(old, _):
        return old

    @saga(public=True, queue=True)
    async def file(self, run: TaskRun, path: PurePosixPath) -> int:
        await run.step("sell", self.sell, path.name, tries=3, fails_on=OSError)
        return await run.update("filed", self.write, path.name)

    @call
    async def withdraw(self) -> None:
        await self.book.cancel()

    @saga(public=True, undo=True)
    async def book(self, run: TaskRun, line: str) -> None:
        await run.step("sell", self.sell, line, undo=self.refund)
        await run.update("booked", self.write, f"{line} booked")
        await run.sleep("stay", 86_400)

    async def refund(self, sale: Undo[str], line: str) -> None:
        await self.sell(f"{sale.result} back")

    @book.ended
    def booked(self, run: TaskRun) -> None:
        self.write(f"{self.key} {run.outcome}")
