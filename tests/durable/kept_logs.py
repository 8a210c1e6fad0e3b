"""The entities whose logs are in the kept store, and what those logs hold."""

from pathlib import Path

from clusterkit import DurableEntity, Log, call
from tests.durable.kept_stores import ORDER, Order

KEPT = Path(__file__).parent / "logs_format1"


class Shop(DurableEntity[int], kind="shop"):
    orders = Log(Order)
    notes = Log(str)

    @call
    def order(self):
        return self.orders.append(ORDER)

    @call
    def note(self, *texts):
        return [self.notes.append(text) for text in texts]

    @call
    def trim(self, before):
        self.notes.trim(before=before)

    @call
    def forget(self):
        self.delete()

    @call(read_only=True)
    async def show(self):
        return [(entry.number, entry.value) for entry in await self.notes.read()]


class LaterShop(Shop, kind="shop"):
    notes = Log(str, version=2, migrate=lambda old, _: old.upper())


NOTES = {
    "ann": [(1, "ONE"), (2, "КЛЮЧ")],
    "trimmed": [(3, "THREE")],
    "emptied": [],
    "gone": [],
    "reborn": [(1, "ANEW")],
}


async def stored_entries(node):
    [(count,)] = await node.store.database().read("select count(*) from ck_log_entry")
    return count
