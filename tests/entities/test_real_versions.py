"""A deploy raises `version` on real hosts, and an upgraded host restarts in the middle."""

import signal
from itertools import count

import trio

from tests.durable.hosts import ROOT, Hosts, until_hosted_by
from tests.promises import Promise

CARS = """
from math import inf
from pathlib import Path
from clusterkit import DurableEntity, StatefulEntity, call, cast

class Handlers:
    @cast
    def put(self, number):
        self.state.append(number)

    @call(read_only=True)
    def read(self):
        return self.state

class Car1(Handlers, StatefulEntity[list[int]]): pass
class Car2(Handlers, StatefulEntity[list[int]], version=2): pass
class Van1(Handlers, DurableEntity[list[int]]): pass
class Van2(Handlers, DurableEntity[list[int]], version=2): pass

class Clock(StatefulEntity[int]):
    idle = inf

    def init(self):
        self.run_every(0.1, self.tick)

    def tick(self):
        Path(f"{self.key}.on.{self.node.name}").touch()

    @call
    def wind(self):
        pass
"""

KEYS = [f"k{n}" for n in range(12)]
NAMES = [f"{kind}/{key}" for kind in ("car", "van") for key in KEYS]


class Fleet:
    """Hosts of the cars, and a client that casts to them."""

    def __init__(self, hosts, folder):
        (folder / "cars.py").write_text(CARS)
        self.hosts, self.folder, self.numbers = hosts, folder, count()

    async def start(self, name, version, package=ROOT):
        kinds = f"car=cars:Car{version}", f"van=cars:Van{version}", "clock=cars:Clock"
        await self.hosts.start(name, *kinds, package=package)

    async def drive(self, client, *names):
        """Cast to each entity once these hosts own the keys, and see each clock tick."""
        await until_hosted_by(client, "car", KEYS, names)
        for _ in range(3):
            number = next(self.numbers)
            for name in NAMES:
                await client.cast(name, "put", number)
        for file in self.folder.glob("*.on.*"):
            file.unlink()
        with trio.fail_after(60):
            while not all(self.has_ticked(client, key) for key in KEYS):
                await trio.sleep(0.05)

    def has_ticked(self, client, key):
        return (self.folder / f"{key}.on.{client.owner(key, kind='clock').id}").exists()

    async def wind(self, client):
        for key in KEYS:
            await client.call(f"clock/{key}", "wind", timeout=60)

    async def check(self, client):
        sent = [*range(next(self.numbers))]
        for name in NAMES:
            assert await client.call(name, "read", timeout=60) == sent, name


@Promise("messages-wait-for-newer-host", "timer-survives-move")
async def test_no_cast_is_lost_if_the_upgraded_host_restarts(tmp_path, postgres_url):
    with Hosts(tmp_path, postgres_url) as hosts:
        fleet = Fleet(hosts, tmp_path)
        await fleet.start("a", 2)
        await fleet.start("b", 1)
        async with hosts.client() as client:
            await fleet.wind(client)
            await fleet.drive(client, "a", "b")
            await hosts.end("a")
            await fleet.drive(client, "b")
            await fleet.start("a", 2)
            await fleet.drive(client, "a", "b")
            await hosts.end("b")
            await fleet.drive(client, "a")
            await fleet.check(client)
    assert "cast_dropped" not in (tmp_path / "b.log").read_text()


@Promise("neighbouring-releases-cooperate")
async def test_entities_with_timers_move_to_and_from_the_previous_release(
    tmp_path, postgres_url, previous_release
):
    with Hosts(tmp_path, postgres_url) as hosts:
        fleet = Fleet(hosts, tmp_path)
        await fleet.start("a", 1)
        async with hosts.client() as client:
            await fleet.wind(client)
            await fleet.start("b", 1, previous_release)
            await fleet.drive(client, "a", "b")
            await hosts.end("b")
            await fleet.drive(client, "a")
            await fleet.check(client)


SEATS = """
from clusterkit import DurableEntity, StatefulEntity, call

class Handlers:
    @call
    def hold(self):
        self.state += 1
        self.send_after(3600, "release")

    @call
    def change(self):
        self.state += 1

    def handle_info(self, message): ...

    @call(read_only=True)
    def timers(self):
        timers = self._clusterkit_process.key_timers
        return len(timers._all()) if timers else 0

class Seat(Handlers, StatefulEntity[int]): pass
class Berth(Handlers, DurableEntity[int]): pass
"""


@Promise("timer-outlasts-restart")
async def test_timers_outlast_a_stop_of_all_hosts_and_a_rollback(
    tmp_path, postgres_url, previous_release
):
    (tmp_path / "seats.py").write_text(SEATS)
    kinds = "seat=seats:Seat", "berth=seats:Berth"
    names = [f"{kind}/{key}" for kind in ("seat", "berth") for key in KEYS]
    changed = names[0], names[-1]

    async def call_all(event, names=names):
        async with hosts.client() as client:
            await until_hosted_by(client, "seat", KEYS, running)
            return [await client.call(name, event, timeout=60) for name in names]

    with Hosts(tmp_path, postgres_url) as hosts:
        for name in (running := "ab"):
            await hosts.start(name, *kinds)
        await call_all("hold")
        for name in running:
            hosts.send(name, signal.SIGTERM)
        assert [await hosts.wait(name) for name in running] == [0, 0]
        await hosts.start(running := "a", *kinds, package=previous_release)
        assert await call_all("timers") == [0] * len(names)
        await call_all("change", changed)
        await hosts.end("a")
        await hosts.start("a", *kinds)
        assert await call_all("timers") == [name not in changed for name in names]
    assert "the state has changed" in (tmp_path / "a.log").read_text()
