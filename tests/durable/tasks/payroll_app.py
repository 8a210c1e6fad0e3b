"""A payroll that pays in a child and a grandchild; it also runs on hosts of 0.6.0.

Each payment appends its key and `message_id` to the file `paid`, and then waits while the
file `hold` exists. Both are in the working directory.
"""

from pathlib import Path

import trio

from clusterkit import DurableEntity, TaskRun, call, saga


def payments(folder):
    """Return the ids with which each key has paid."""
    found, file = {}, Path(folder, "paid")
    for line in file.read_text().splitlines() if file.exists() else ():
        key, message_id = line.split()
        found.setdefault(key, []).append(message_id)
    return found


def note_payment(key, message_id):
    with Path("paid").open("a") as file:
        file.write(f"{key} {message_id}\n")


def is_held():
    return Path("hold").exists()


class Wage(DurableEntity[None], kind="restored_wage"):
    @saga(public=True)
    async def send(self, run: TaskRun, tax: str) -> None:
        await run.step("pay", self.pay)
        if tax:
            await run.child("tax", self.node.entity(Wage, tax), Wage.send, "")

    async def pay(self) -> None:
        note_payment(self.key, self.message_id)
        while is_held():
            await trio.sleep(0.05)


class Payroll(DurableEntity[str], kind="restored_payroll"):
    @call
    async def begin(self) -> None:
        self.state = "open"
        await self.work.start()

    @call
    def approve(self) -> None:
        self.state = "approved"

    @call
    def is_paid(self) -> bool:
        return self.state == "paid"

    @saga
    async def work(self, run: TaskRun) -> None:
        await run.until("approval", lambda: self.state == "approved")
        await run.child("ann", self.node.entity(Wage, "ann"), Wage.send, "tax")

    @work.ended
    def ended(self, run: TaskRun) -> None:
        self.state = "paid"
