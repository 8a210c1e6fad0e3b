"""`services`, `channels` and `masters`, and the newer commands beside the previous release."""

from __future__ import annotations

import sys
from subprocess import PIPE

import pytest
import trio

from clusterkit.node.commands.specs.actors import ON_ACTORS, SHARED
from tests.durable.hosts import environment
from tests.operation.cli.conftest import COOKIE
from tests.operation.cli.listings import eventually


async def hang(_):
    await trio.sleep_forever()


async def test_a_node_without_any_says_so(at_foo):
    for name, text in [
        ("services", "no services\n"),
        ("channels", "no channel is joined\n"),
        ("masters", "no node stands for master\n"),
    ]:
        assert (await at_foo(name)).data == []
        assert (await at_foo(name, terminal=True)).out == text


async def test_each_node_lists_what_it_knows(at_foo, foo, start_node, monkeypatch):
    monkeypatch.setenv("NO_COLOR", "1")

    async def words(*line):
        return " ".join((await at_foo(*line, terminal=True)).out.split())

    async with start_node("bar") as bar:
        await foo.meet(bar.address)
        foo.services.need("mail", "search")
        bar.services.advertise("search", {"port": 9200})
        for node in (foo, bar):
            node.channels.join("orders.*", hang)
        foo.masters.stand(eligible=False)
        bar.masters.stand(weight=2.5)
        epoch = bar.masters.promote().counter
        for _ in range(3):
            await foo.channels.send("orders.new", 1, to_self=True)
        expected = {
            "services": 'SERVICE NODE INFO search bar {"port": 9200} needed, but missing: mail',
            "channels": "CHANNEL WAITING DROPPED NODES orders.* 2 0 bar, foo",
            "masters": "NODE ROLE EPOCH WEIGHT REQUIRED "
            f"bar master {epoch} 2.5 1 foo not eligible - 1 1",
        }
        for name, text in expected.items():
            await eventually(lambda name=name: words(name), text.__eq__)
        assert (await at_foo("services", "bar")).data == [
            {"name": "search", "node": "bar", "info": {"port": 9200}}
        ]
        assert (await at_foo("channels", "bar")).data[0]["pattern"] == "orders.*"
        assert (await at_foo("masters", "bar")).data[0]["epoch"] == epoch


@pytest.fixture
async def old_port(foo, previous_release, tmp_path, nursery):
    """The port of `old`, a member that runs the previous release."""
    command = [sys.executable, "-m", "clusterkit", "run", "old", "--port", "0"]
    command += ["--actor", "a=clusterkit:GenServer"]

    async def run(task_status):
        await trio.run_process(
            command,
            env=environment(previous_release) | {"CLUSTERKIT_COOKIE": COOKIE},
            cwd=tmp_path,
            stdout=PIPE,
            check=False,
            task_status=task_status,
        )

    process = await nursery.start(run)
    address = (await process.stdout.receive_some()).decode().split()[1]
    await foo.meet(address)
    return address.rpartition(":")[2]


async def test_the_previous_release_is_named_as_the_cause(at_foo, cli, old_port):
    listings = [row.name for row in SHARED]
    for ran in [
        *[await cli("-p", old_port, name, "a") for name in ON_ACTORS],
        *[await cli("-p", old_port, name) for name in listings],
        *[await at_foo(name, "a@old") for name in ("start", "stop")],
        *[await at_foo(name, "old") for name in listings],
    ]:
        assert ran.status
        assert "old runs another release of clusterkit" in ran.err
    for action, text in [("pause", "is paused"), ("restart", "has restarted")]:
        assert (await at_foo(action, "a@old", terminal=True)).out == f"a@old {text}\n"
