"""The manual's short answers: a singleton, an entity's end, timers and dates."""

from datetime import UTC, timedelta

import pytest
import trio

from clusterkit import aio, call, now
from clusterkit.testing import simulated
from tests.waiting import eventually

from .checkouts import ROOT

ENTITIES, REMINDERS = "examples/lobby.py", "examples/renewals.py"
TESTING = "guide/testing.md"
once = simulated(seeds=[0])


def readable(cls):
    """Return an entity class of a page, with a call that returns its state."""

    class Readable(cls):
        @call(read_only=True)
        def read(self):
            return self.state

    return Readable


@pytest.mark.parametrize("end", ["stop", "crash"])
@once
async def test_all_nodes_share_one_lobby_that_outlives_its_host(sim, load, end):
    page = load(ENTITIES, "class Lobby")
    one = await sim.start("one", entities=[page.Lobby], store="db")
    two = await sim.start("two", entities=[page.Lobby], store="db", seeds=[one.address])
    await page.enter(one, "ann")
    assert await page.enter(two, "bob") == ["ann", "bob"]

    owner = two.owner("main", kind="lobby").id
    await getattr(sim, end)(owner)
    other = two if owner == "one" else one
    assert await page.enter(other, "cy") == ["ann", "bob", "cy"]


@pytest.mark.parametrize("store", ["db", None])
@once
async def test_a_plain_entity_ends_when_idle_or_finished(sim, load, store):
    ends = []

    class Game(load(ENTITIES, "class Game").Game):
        async def init(self):
            await self.handle_info("tick")

        async def handle_info(self, message):
            self.send_after(30, "tick")

        async def terminate(self, reason):
            ends.append(reason)

    node = await sim.start("host", entities=[Game], store=store)
    game = node.entity(Game, "1")
    await game.call(Game.move)
    await trio.sleep(290)
    assert ends == []
    await trio.sleep(110)
    assert ends == (["idle"] if store else [])
    assert await game.call(Game.move) == 2

    await game.call(Game.finish)
    assert await game.call(Game.move) == 1
    assert ends[-1] == "normal"


@once
async def test_a_timer_repeats(sim, load, capsys):
    await sim.start("foo", actors={"ticker": load(REMINDERS, "class Ticker").Ticker})
    await trio.sleep(3.5)
    assert capsys.readouterr().out == "tick\n" * 3


@once
async def test_a_renewal_returns_to_the_31st(sim, load):
    cls = readable(load(REMINDERS, "class Membership").Membership)
    await load(TESTING, "def go_to_january_31").go_to_january_31(sim)
    membership = await sim.entity(cls)
    await membership.call(cls.sign_up)
    await sim.skip(timedelta(days=370))
    days = [moment.day for moment in await membership.call(cls.read)]
    assert days == [31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31, 31]


@pytest.mark.parametrize(
    ("line", "days"),
    [
        ("0 0 31 * *", ["12-31", "01-31"]),
        ("0 0 L * *", ["11-30", "12-31", "01-31", "02-29"]),
    ],
)
@once
async def test_only_the_last_day_is_in_each_month(sim, line, days):
    assert f'"{line}"' in (ROOT / "docs" / REMINDERS).read_text("utf-8")
    due = []

    class Monthly(aio.Entity, kind="monthly"):
        @call
        async def begin(self):
            await self.remind("renew", every=line)

        async def handle_reminder(self, reminder):
            due.append(f"{reminder.due:%m-%d}")

    monthly = await sim.entity(Monthly)
    await monthly.call(Monthly.begin)
    await sim.skip(timedelta(days=120))
    assert due == days


@once
async def test_a_burst_of_edits_is_indexed_once(sim, load, capsys):
    cls = load(REMINDERS, "class Draft").Draft
    draft = await sim.entity(cls)
    for n in range(10):
        await draft.call(cls.edit, f"text {n}")
        await trio.sleep(4)
    assert capsys.readouterr().out == ""
    await trio.sleep(20)
    assert capsys.readouterr().out == "indexing text 9\n"


@simulated(seeds=[0, 1])
async def test_a_simulation_begins_on_the_date_of_the_page(sim):
    begin = f"{now().astimezone(UTC):%A, %d %B %Y, at %H:%M:%S} UTC"
    assert begin in (ROOT / "docs" / TESTING).read_text("utf-8")


@once
async def test_a_node_with_seeds_owns_all_keys_until_it_knows_the_others(sim):
    one = await sim.start("one")
    two = await sim.start("two", seeds=[one.address])
    assert {two.owner(key).id for key in range(20)} == {"two"}
    await eventually(lambda: "one" in two.members.alive())
    assert {two.owner(key).id for key in range(20)} == {"one", "two"}
