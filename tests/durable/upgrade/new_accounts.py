"""The next release of `accounts`, which uses the features that the earlier clusterkit lacks."""

import accounts

from clusterkit import Limit, TaskRun, saga

TILL = Limit("till", concurrency=2)


class Account(accounts.Account, kind="account", version=2):
    @staticmethod
    def migrate(old, _):
        return old

    @saga
    async def checkout(self, run: TaskRun, line: str) -> None:
        await self.sell_and_ship(run, line)

    @saga(public=True)
    async def export(self, run: TaskRun, line: str, to: str) -> int:
        await run.step("sell", self.sell, line, limit=TILL)
        return await run.child(
            "pack", self.node.entity(Account, to), Account.pack, line
        )

    @saga(public=True)
    async def pack(self, run: TaskRun, line: str) -> int:
        await run.sleep("wait", 1)
        return await run.update("packed", self.write, line)
