"""A line of payrolls with `undo=True` for real hosts, whose bank is the file `bank`.

| month | its children |
|---|---|
| `paid` | all get their credit |
| `cancelled` | after their debits, a third wait and a third hang, until the payroll is cancelled |
| `refused` | the account of the middle one is closed, which fails the payroll |

The bad release has a bug between two steps, and another in the undo.
"""

import asyncio  # noqa: TID251
from collections import Counter, defaultdict
from itertools import groupby
from pathlib import Path

from clusterkit import Rejected, Undo, aio, call, saga

MONTHS = "paid", "cancelled", "refused"


class Bank:
    """Has a line for each try. It would act once for each id."""

    def __init__(self, folder=Path()):
        self._path = folder / "bank"

    def note(self, *fields):
        with self._path.open("a") as file:
            file.write(" ".join(fields) + "\n")

    def _tries(self):
        text = self._path.read_text() if self._path.exists() else ""
        return [line.split() for line in text.split("\n")[:-1]]

    def count(self, month, what):
        """Return for how many children something was tried."""
        return len({n for m, n, w, *_ in self._tries() if (m, w) == (month, what)})

    def audit(self):
        """Check the books; return the number of debits by month and by what followed."""
        tries, acts, ends = self._tries(), defaultdict(list), Counter()
        # A payroll's hook follows all acts of its children, and precedes the next payroll.
        parts = groupby((month, what == "hook") for month, _, what, *_ in tries)
        assert [p for p, _ in parts] == [(m, h) for m in MONTHS for h in (False, True)]
        for month, n, what, *ids in tries:
            if what not in {"hook", "bug"}:
                acts[month, n].append((what, *ids))
        for (month, n), all_tries in acts.items():
            once = [act for act, _ in groupby(all_tries)]
            match once:
                case [("debit", _), ("credit", _)]:
                    ends[month, "credit"] += 1
                case [("debit", key), ("refund", _, voided)] if key == voided:
                    ends[month, "refund"] += 1
                case [("refund", _, _)]:  # its debit has not reached the bank
                    ends[month, "void"] += 1
                case _:
                    raise AssertionError(f"{month} {n}: {once}")
        return ends


def never() -> bool:
    return False


def release(*, is_bad):
    bank = Bank()

    class Wage(aio.DurableEntity[None], kind="wage"):
        @saga(public=True, undo=True)
        async def transfer(self, run, month: str, n: int, size: int) -> None:
            await run.step("debit", self.book, "debit", undo=self.refund)
            if is_bad and n % 3 == 1:
                raise KeyError(n)
            if month == "cancelled" and n % 3 == 0:
                await run.until("clearing", never)
            if month == "cancelled" and n % 3 == 1:
                await run.step("call", self.hang)
            await run.step("check", self.check, (month, n) == ("refused", size // 2))
            await run.step("credit", self.book, "credit", final=True)

        async def book(self, what: str) -> None:
            await asyncio.sleep(0.05)
            bank.note(self.key, what, self.message_id)
            await asyncio.sleep(0.1)

        async def hang(self) -> None:
            await asyncio.Event().wait()

        async def check(self, is_closed: bool) -> None:
            if is_closed:
                raise Rejected("closed")

        async def refund(self, debit: Undo[None], what: str) -> None:
            if is_bad:
                bank.note(self.key, "bug")
                UNDEFINED  # noqa: B018, F821
            bank.note(self.key, "refund", self.message_id, debit.message_id)
            await asyncio.sleep(0.1)

    class Firm(aio.DurableEntity[list[str]], kind="firm"):
        @saga(public=True, queue=True, undo=True)
        async def pay(self, run, month: str, size: int) -> int:
            await run.update("open", lambda: self.state.append(month))
            async with asyncio.TaskGroup() as group:
                for n in range(size):
                    wage = self.node.entity(Wage, f"{month} {n}")
                    child = run.child(
                        f"{n}", wage, Wage.transfer, month, n, size, final=False
                    )
                    group.create_task(child)
            return size

        @pay.ended
        def paid(self, run):
            bank.note(self.state[-1], "all", "hook")

        @call
        async def withdraw(self, key: str) -> None:
            await self.pay[key].cancel()

    return Wage, Firm
