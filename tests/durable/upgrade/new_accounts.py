"""The next release of `accounts`, which uses the features that the earlier clusterkit lacks."""

from pathlib import PurePosixPath

import accounts

from clusterkit import StepFailed, TaskRun, call, saga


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

    @saga(public=True, compensates=True)
    async def book(self, run: TaskRun, line: str) -> None:
        await run.update("booked", self.write, f"{line} booked")
        try:
            await run.sleep("stay", 86_400)
        except StepFailed:
            await run.update("refunded", self.write, f"{line} refunded")
            raise
