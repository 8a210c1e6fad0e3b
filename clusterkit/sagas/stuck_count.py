"""`StuckCount`: counts a kind's stuck tasks and held steps in the store, for a metric.

After an outage, many steps are failing. So each read takes only one page of them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from clusterkit.store.setup.schema import EXPIRING
from clusterkit.store.tasks.indexes import FAILING_INDEX, IS_FAILING
from clusterkit.store.tasks.step_rows import FAILING, NEVER, STUCK

if TYPE_CHECKING:
    from clusterkit.store.engine import Transaction

PAGE: Final = 500

_NEXT: Final = """select key, id, {is_held} > 0, {is_child} > 0 from {failing}
and kind = :kind and (key, id) > (:key, :id) order by key, id limit :page"""
_HAS: Final = {
    "sqlite": "instr(data, :{})",
    "postgresql": "position(:{}::bytea in data)",
}
_WITH_INDEX: Final = f"ck_answer where {IS_FAILING}"
# Until a host has built the index of failing steps, only one page of them is counted, and
# all kinds share that page.
_WITHOUT_INDEX: Final = f"""(select kind, key, id, data from ck_answer
where expires = {FAILING} and {EXPIRING} limit :page) failing where true"""  # noqa: S608


class StuckCount(NamedTuple):
    """The progress of a count that scans the failing steps page by page, and then starts over.

    Attributes:
        total: The result of the last complete scan, or `so_far` if that is already higher.
        so_far: What the current scan has counted.
        after: The key and the id of the last row that was read.
        keys: The entity keys on the page just read that a deploy may free: those whose task is
            stuck but not held, and those whose run is held in a deadlock.
        held: The held steps among `total`.
        held_so_far: The held steps among `so_far`.
    """

    total: int = 0
    so_far: int = 0
    after: tuple[str, str] = "", ""
    keys: tuple[str, ...] = ()
    held: int = 0
    held_so_far: int = 0

    def advanced(self, kind: str, transaction: Transaction) -> StuckCount:
        """Return the state after one more page."""
        has = _HAS[transaction.dialect.engine].format
        query = _NEXT.format(
            is_held=has("never"),
            is_child=has("child"),
            failing=_WITH_INDEX
            if FAILING_INDEX.is_valid(transaction)
            else _WITHOUT_INDEX,
        )
        key, last = self.after
        marks = {"never": b",%d," % NEVER, "child": b'"child":['}
        rows = transaction.execute_by_index(
            query, kind=kind, key=key, id=last, page=PAGE, **marks
        )
        keys = tuple(
            key
            for key, id_, held, is_child in rows
            if (is_child if held else id_.endswith(STUCK))
        )
        found = self.so_far + sum(
            held or id_.endswith(STUCK) for _, id_, held, _ in rows
        )
        steps = self.held_so_far + sum(
            held for _, id_, held, _ in rows if not id_.endswith(STUCK)
        )
        if len(rows) < PAGE:
            return StuckCount(found, keys=keys, held=steps)
        total, held = max((self.total, self.held), (found, steps))
        return StuckCount(total, found, rows[-1][:2], keys, held, steps)
