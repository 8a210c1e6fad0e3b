"""Common slips in an actor's class get a message that names the remedy."""

from collections import Counter, defaultdict, deque
from typing import ClassVar

import pytest

import clusterkit
from clusterkit import aio, call
from clusterkit.errors import BadArguments, ConfigError, NoSuchActor, RemoteFault
from clusterkit.testing import simulated

once = simulated(seeds=[0])
on_both = pytest.mark.parametrize("base", [clusterkit.Entity, aio.Entity])


@on_both
@pytest.mark.parametrize(
    ("shared", "add"),
    [
        (list, list.append),
        (set, set.add),
        (deque, deque.append),
        (dict, dict.setdefault),
        (defaultdict, dict.setdefault),
        (Counter, dict.setdefault),
    ],
    ids=lambda each: each.__name__,
)
@once
async def test_a_container_that_entities_share_is_logged_once(
    sim, caplog, base, shared, add
):
    class Lobby(base):
        players = shared()

    class Room(Lobby, kind="room"):
        @call
        def join(self) -> None:
            add(self.players, self.key)

    for key in "abcd":
        await (await sim.entity(Room, key)).call(Room.join)
    [line] = caplog.messages
    assert line.startswith("class_attribute_shared ")
    assert "Room.players" in line
    assert "__init__" in line


@on_both
@once
async def test_tables_defaults_and_class_variables_are_no_slip(sim, caplog, base):
    class Room(base, kind="room"):
        points = {"right": 3}
        scores: dict[str, int] = {}
        visitors: ClassVar[set[str]] = set()
        quoted: "ClassVar[list[str]]" = []

        def __init__(self):
            self.scores = {}

        @call
        def join(self) -> None:
            self.scores[self.key] = self.points["right"]
            self.visitors.add(self.key)
            self.quoted.append(self.key)

    Room.points["wrong"] = 0  # a program may fill a table before its actors start
    for key in "abc":
        await (await sim.entity(Room, key)).call(Room.join)
    assert caplog.messages == []


@on_both
@once
async def test_a_timer_that_nothing_handles_is_refused(sim, base):
    class Round(base, kind="round"):
        @call
        def begin(self) -> None:
            self.send_after(1, "close")

    with pytest.raises(RemoteFault, match=r"ConfigError.*Round.* no handle_info"):
        await (await sim.entity(Round)).call(Round.begin)


@once
async def test_stop_refuses_what_is_no_local_name(sim):
    node = await sim.start("a")
    ref = await node.start("worker", clusterkit.GenServer)
    for given in (ref, "worker@a", "worker@b"):
        with pytest.raises(ConfigError, match=r"ref\.name"):
            await node.stop(given)
    for name in ("unknown", "user/ann@example.com", ref.name):
        await node.stop(name)
    with pytest.raises(NoSuchActor):
        node.resume("worker")


@once
async def test_a_timeout_among_the_arguments_points_to_within(sim):
    class Quiz(clusterkit.Entity, kind="quiz"):
        @call
        def begin(self, rounds: int) -> None: ...

    quiz = await sim.entity(Quiz, "a")
    with pytest.raises(BadArguments, match=r"'timeout'; .* ref\.within\(seconds\)"):
        await quiz.call(Quiz.begin, 3, timeout=3)
    with pytest.raises(BadArguments, match=r"'time'$"):
        await quiz.call(Quiz.begin, 3, time=3)
