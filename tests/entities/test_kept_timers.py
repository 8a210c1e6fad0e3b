"""Stored timers in real stores: ours, and those that the first release with them has left.

`python -m tests.entities.test_kept_timers FOLDER` writes files for a new format.
"""

import shutil
import sys
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

from clusterkit import DurableEntity, StatefulEntity, call
from clusterkit.entities.mark import read_mark
from tests.durable.inspection.repairs import request
from tests.durable.kept_stores import main
from tests.promises import Promise
from tests.store.nodes import node_with
from tests.waiting import until

KEPT = Path(__file__).parent / "timers_format1"
SCHEMA = "kept_timers"
RUNG = []


class Reason(StrEnum):
    UNPAID = "unpaid"


@dataclass
class Release:
    row: int
    reason: Reason


MESSAGES = ["expire", ("row", 7), Release(7, Reason.UNPAID)]


class Handlers:
    @call
    def hold(self):
        self.state += 1

    def handle_info(self, message: str | tuple | Release):
        RUNG.append((self.name, self.state, message))

    @call
    def arm(self, seconds):
        for message in MESSAGES:
            self.send_after(seconds, message)


class Seat(Handlers, StatefulEntity[int], kind="seat"):
    pass


class Berth(Handlers, DurableEntity[int], kind="berth"):
    pass


async def leave_timers(url):
    async with node_with(url, entities=[Seat, Berth]) as node:
        for cls in Seat, Berth:
            await node.entity(cls, "k").call(cls.hold)
            await node.entity(cls, "k").call(cls.arm, 3600)


async def write(url):
    """Leave timers that are overdue on any machine."""
    await leave_timers(url)
    async with node_with(url) as node:
        for kind in "_tickers:seat", "_tickers:berth":
            version, data = await node.store.load_encoded(kind, "k")
            mark = read_mark(data)
            for timer in mark.timers:
                timer[0] -= 1e9
            await node.store.save_encoded(kind, "k", version, mark.encoded())


async def finish(url):
    RUNG.clear()
    async with node_with(url, entities=[Seat, Berth]):
        await until(lambda: len(RUNG) == 2 * len(MESSAGES), 60)
    for name in "seat/k", "berth/k":
        assert [one[1:] for one in RUNG if one[0] == name] == [(1, m) for m in MESSAGES]
    assert RUNG[-1][2].reason is Reason.UNPAID


@Promise("timer-outlasts-restart")
async def test_a_first_message_finds_our_timers(store_url):
    await leave_timers(store_url)
    async with node_with(store_url, entities=[Seat, Berth]) as node:
        for cls in Seat, Berth:
            await node.entity(cls, "k").call(cls.hold)
            report = await request(node, "show", node.entity(cls, "k").name)
            assert [3000 < t["seconds"] <= 3600 for t in report["timers"]] == [True] * 3


@Promise("old-data-opens")
async def test_the_timers_in_a_kept_file_fire(sqlite_url):
    shutil.copy(KEPT / "store.db", sqlite_url)
    await finish(sqlite_url)


@Promise("old-data-opens")
async def test_the_timers_in_a_kept_dump_fire(postgres):
    postgres.execute(f"drop schema if exists {SCHEMA} cascade")
    postgres.execute((KEPT / "postgres.sql").read_text(encoding="utf-8"))
    await finish(f"{postgres.url()}&schema={SCHEMA}")


if __name__ == "__main__":
    main(sys.argv[1], write, SCHEMA)
