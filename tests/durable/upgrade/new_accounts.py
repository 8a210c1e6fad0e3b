"""The next release of `accounts`. It uses `keep=`, whose outcomes must outlast a rollback."""

from datetime import timedelta

import accounts

from clusterkit import TaskRun, saga


class Account(accounts.Account, kind="account", version=2, set_aside=False):
    @staticmethod
    def migrate(old, _):
        return old

    @saga(public=True, keep=timedelta(days=7))
    async def export(self, run: TaskRun, line: str, to: str) -> int:
        await run.step("sell", self.sell, line, limit=accounts.TILL[to])
        account = self.node.entity(Account, to)
        return await run.child("pack", account, Account.pack, line)
