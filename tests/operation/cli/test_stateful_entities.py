"""The commands for entities work on a `StatefulEntity`."""

import json
from dataclasses import dataclass
from functools import partial

import pytest
from pydantic import SecretStr

from clusterkit import StatefulEntity, call
from tests.durable.hosts import ROOT, Hosts
from tests.operation.cli.releases_python import python


@dataclass
class Quiz:
    score: int = 0
    password: SecretStr | None = None


class Room(StatefulEntity[Quiz], kind="room", version=2):
    @staticmethod
    def migrate(old, version):
        return {"score": old} if version == 0 else old

    @call
    async def add(self, n: int, saves: bool = False) -> list[object]:
        self.state.score += n
        self.state.password = self.state.password or SecretStr(f"sesame{n}")
        if saves:
            await self.save()
        return [self.state.score, self.state.password.get_secret_value()]


@dataclass
class RenamedQuiz:
    points: int = 0
    password: SecretStr | None = None


class Careless(StatefulEntity[RenamedQuiz], kind="room", version=2):
    @call
    def add(self, n: int, saves: bool = False) -> list[object]: ...


@pytest.fixture
async def foo(start_node, store_url):
    async with start_node("foo", entities=[Room], store=store_url) as node:
        await node.entity(Room, "k").call(Room.add, 3, saves=True)
        yield node


async def test_show_and_edit_hide_and_keep_a_secret(foo, at_foo, tmp_path):
    for words in ["show"], ["entity", "show"]:
        ran = await at_foo("--json", *words, "room/k")
        assert ran.data["state"]["score"] == 3
        assert "sesame" not in ran.out
    file, row = tmp_path / "edit.json", ran.data
    edit = partial(
        at_foo, "entity", "edit", "room/k", file, "--revision", row["revision"]
    )
    file.write_text(json.dumps(row["state"] | {"score": "many"}))
    assert "does not fit Room" in (await edit()).err
    file.write_text(json.dumps(row["state"] | {"score": 7}))
    assert (await edit()).status == 0
    assert (await at_foo("--json", "show", "room/k")).data["state"]["score"] == 7
    assert await foo.entity(Room, "k").call(Room.add, 1) == [8, "sesame3"]


async def test_an_export_is_imported_over_a_running_entity(foo, at_foo, tmp_path):
    file, room = tmp_path / "rooms.jsonl", foo.entity(Room, "k")
    assert (await at_foo("entity", "export", "room", file)).status == 0
    await room.call(Room.add, 1)
    assert (await at_foo("entity", "import", "room", file, "--overwrite")).status == 0
    assert await room.call(Room.add, 0) == [3, "sesame3"]


async def test_a_value_of_dump_is_checked_and_rewritten(foo, at_foo):
    await foo.store.save("room", "old", 0, 5)
    check = partial(at_foo, "entity", "check", "room")
    assert (await check(f"{__name__}:Room")).status == 0
    refused = await check(f"{__name__}:Careless")
    assert refused.status == 1
    assert "points" in refused.out + refused.err
    assert (await at_foo("entity", "rewrite", "room")).status == 0
    _, row = await foo.store.load_encoded("room", "old")
    assert row == b'{"version":2,"state":{"score":5,"password":null}}'


async def test_show_and_check_need_no_store(start_node, cli):
    async with start_node("foo", entities=[Room]) as node:
        run = partial(cli, "-p", node.port)
        assert "does not run" in (await run("show", "room/k")).out
        await node.entity(Room, "k").call(Room.add, 3)
        assert (await run("--json", "show", "room/k")).data["state"]["score"] == 3
        same = await run("entity", "check", "room", f"{__name__}:Room")
        assert same.status == 0, same
        refused = await run("entity", "check", "room", f"{__name__}:Careless")
        assert refused.status == 1
        assert "points" in refused.err


SOURCE = """
from dataclasses import dataclass, field
from enum import Enum
from clusterkit import Entity, StatefulEntity, call

class Phase(Enum):
    OPEN, OVER = 1, 2

@dataclass
class Seat:
    score: int = 0

@dataclass
class Game:
    phase: Phase = Phase.OPEN
    seats: dict[str, Seat] = field(default_factory=dict)

class Room({base}, kind="room"):
    {body}

    @call
    async def play(self) -> str:
        self.state.phase = Phase.OVER
        self.state.seats.setdefault("ann", Seat()).score += 1
        await self.save()
        return repr(self.state.seats)
"""
DUMP = """def __init__(self): self.state = Game()
    def dump(self) -> Game: return self.state
    def load(self, value): self.state = value"""


async def test_a_dump_of_the_states_class_is_converted_without_migrate(tmp_path):
    (tmp_path / "old.py").write_text(SOURCE.format(base="Entity", body=DUMP))
    (tmp_path / "new.py").write_text(
        SOURCE.format(base="StatefulEntity[Game]", body="")
    )
    with Hosts(tmp_path, str(tmp_path / "app.db")) as hosts:
        await hosts.start("a", "room=old:Room")
        async with hosts.client() as client:
            await client.call("room/k", "play")
        port = hosts.addresses["a"].rpartition(":")[2]
        words = "-m", "clusterkit", "-p", port, "entity", "check", "room", "new:Room"
        checked = await python(ROOT, tmp_path, *words)
        assert checked.returncode == 0, checked
        assert b"gets a typed state" in checked.stdout + (checked.stderr or b"")
        await hosts.end("a")
        await hosts.start("a", "room=new:Room")
        async with hosts.client() as client:
            assert await client.call("room/k", "play") == "{'ann': Seat(score=2)}"
