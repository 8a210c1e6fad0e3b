"""The next release of `accounts`, which uses the features that the earlier clusterkit lacks."""

import os
from dataclasses import dataclass

import accounts
from sqlalchemy import create_engine, text

from clusterkit import Log, TaskRun, aio, call, task

engine = create_engine(os.environ["DATABASE"].replace(":", "+psycopg:", 1))
exactly_once = aio.ExactlyOnce(engine)


@dataclass
class Order:
    text: str


def sell(db, line: str) -> str:
    db.execute(text("insert into sales values (:line)"), {"line": line})
    return line


class Account(accounts.Account, kind="account", version=2):
    statement = Log(str)

    @staticmethod
    def migrate(old, _):
        return old

    def write(self, line):
        self.statement.append(line)
        return super().write(line)

    @call
    async def order(self, order: Order) -> int:
        await self.checkout[order.text].start(order.text)
        return self.write(order.text)

    @task(durable=True)
    async def checkout(self, run: TaskRun, line: str) -> None:
        sold = await run.step("sell", self.sell, line)
        await run.update("sold", self.write, f"{sold} sold")
        await run.sleep("wait", 6)
        await run.update("shipped", self.write, f"{sold} shipped")

    async def sell(self, line: str) -> str:
        return await exactly_once(self.message_id, sell, line)
