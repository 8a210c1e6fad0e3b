"""The start of a program, the command line, a node's pages, and the simulator."""

import os
import sys
from datetime import timedelta
from functools import partial

import trio

from clusterkit import web
from clusterkit.testing import simulate

from .actors import running_carts
from .floors import time_program
from .harness import FLAT, NODE, PATIENCE, Goal, Peer, case, visit
from .storage import desk_class, order_class, stored_desks

SECRET = "the secret of the table of features"
PROGRAMS = {
    "trio": ("clusterkit as api, trio", "async ", "trio.run(main)"),
    "thread": ("clusterkit.aio as api, asyncio", "async ", "asyncio.run(main())"),
    "blocking": ("clusterkit.blocking as api", "", "main()"),
}

cli_case = partial(case, on=("cli",))
trio_case = partial(case, on=("trio",))


@case("start.program", floor="import.trio", on=tuple(PROGRAMS))
async def start_program(bench, size):
    """A program that starts a node, and ends."""
    modules, word, run = PROGRAMS[bench.interface]
    main = f"{word}def main():\n {word}with api.create_cluster('here', **{NODE}): pass"
    await time_program(bench, f"import {modules}\n{main}\n{run}")


@case("start.node")
async def start_node(bench, size):
    """The start and the shutdown of a node, after the imports."""
    await bench.time(visit, bench.create)


@case("start.host")
async def start_host(bench, size):
    """The same for a host of durable entities, with an existing store."""
    await bench.time(visit, bench.create, order_class(bench))


async def cli(bench, *words, script=""):
    options = "-p", bench.node.info.port, "--timeout", PATIENCE
    await trio.run_process(
        [sys.executable, "-m", "clusterkit", *map(str, (*options, *words))],
        stdin=script.encode(),
        capture_stdout=True,
        env=os.environ | {"CLUSTERKIT_COOKIE": NODE["cookie"]},
    )


@cli_case("cli.ping", floor="import.trio", goals=[Goal("floor", 3, 1.2)])
async def cli_ping(bench, size):
    """`cluster-cli ping`, from its start to its end."""
    await bench.start()
    await bench.time(cli, bench, "ping", "here", rounds=2)


@cli_case("cli.call", 1000, unit="lines")
async def cli_call(bench, size):
    """One line `call` of a script, with its share of the command's start."""
    await bench.actor(Peer)
    run = partial(cli, bench, script="call actor echo 5\n" * size)
    await bench.time(run, per=size, rounds=1)


async def with_desks(bench, size):
    await stored_desks(bench, size)
    return "desk"


async def with_log(bench, size):
    ref = await bench.entity(cls := order_class(bench))
    for _ in range(size // 1000):
        await ref.call(cls.append, 1000)
    return "order"


async def time_export(fill, bench, size):
    words = "entity", "export", await fill(bench, size), bench.folder / "out.jsonl"
    await bench.time(cli, bench, *words, per=size, rounds=1)


async def time_import(fill, cls, bench, size):
    kind, path = await fill(bench, size), bench.folder / "out.jsonl"
    await cli(bench, "entity", "export", kind, path)
    await bench.node.shutdown()
    (bench.folder / "second").mkdir()
    bench.folder /= "second"
    await bench.start(cls(bench))
    await bench.time(cli, bench, "entity", "import", kind, path, per=size, rounds=1)


@cli_case("cli.export", 2000, unit="entities", floor="sqlite.row")
async def cli_export(bench, size):
    """One entity of `entity export`."""
    await time_export(with_desks, bench, size)


@cli_case("cli.import", 2000, unit="entities", floor="sqlite.commit")
async def cli_import(bench, size):
    """One entity of `entity import`."""
    await time_import(with_desks, desk_class, bench, size)


@cli_case("cli.log_export", 10_000, unit="entries", floor="sqlite.row")
async def cli_log_export(bench, size):
    """One entry of a `Log` in `entity export`."""
    await time_export(with_log, bench, size)


@cli_case("cli.log_import", 10_000, unit="entries", floor="sqlite.row")
async def cli_log_import(bench, size):
    """One entry of a `Log` in `entity import`."""
    await time_import(with_log, order_class, bench, size)


def page_case(name, path, query=""):
    @trio_case(f"web.{name}", 50, 5000, unit="running entities", goals=FLAT)
    async def page(bench, size):
        """A page of a node's HTTP server that is not in its cache."""

        async def send(message):
            assert message.get("status", 200) == 200, message

        await running_carts(bench, size)
        request = {"type": "http", "method": "GET", "path": path}
        request |= {"query_string": query.encode(), "client": ("127.0.0.1", 1)}
        request["headers"] = [(b"authorization", f"Bearer {SECRET}".encode())]
        application = web.app(bench.node, operator_secret=SECRET)
        await (get := partial(application, request, trio.sleep_forever, send))()
        await bench.time(get, before=partial(trio.sleep, 2.5), rounds=1)


page_case("overview", "/ui")
page_case("entities", "/ui", "entities=cart")
page_case("metrics", "/metrics")


@trio_case("idle", 50, 5000, unit="running entities")
async def idle(bench, size):
    """One second of a node that gets no messages."""
    await running_carts(bench, size)
    await bench.time(trio.sleep, 3, per=3, rounds=1)


@trio_case("simulation.test", 1, 100, unit="calls")
async def simulation_test(bench, size):
    """One seed of a test that calls a durable entity."""
    await time_desk_test(bench, size, simulate)


async def time_desk_test(bench, size, run):
    desk = desk_class(bench)

    async def test(sim):
        ref = await sim.entity(desk)
        for _ in range(size):
            await ref.call(desk.receive)

    await bench.time(trio.to_thread.run_sync, run, test)


@trio_case("simulation.asyncio", 1, 100, unit="calls")
async def simulation_asyncio(bench, size):
    """One seed of a test on asyncio that calls a durable entity."""
    from clusterkit.testing import aio  # earlier releases lack it

    await time_desk_test(bench, size, aio.simulate)


@trio_case("simulation.skip", 4, 400, unit="days", goals=FLAT)
async def simulation_skip(bench, size):
    """One seed of a test that skips to a reminder."""
    desk = desk_class(bench)

    async def test(sim):
        await (await sim.entity(desk)).call(desk.set_reminders, 1, (size - 1) * 86400)
        await sim.skip(timedelta(days=size))

    await bench.time(trio.to_thread.run_sync, simulate, test)


@trio_case("simulation.sleep", 3, 30, unit="virtual seconds")
async def simulation_sleep(bench, size):
    """One seed of a test in which three hosts meet, and wait."""
    options = {"entities": [desk_class(bench)], "store": "db"}

    async def test(sim):
        first = await sim.start("a", **options)
        for name in "bc":
            await sim.start(name, seeds=[first.address], **options)
        await trio.sleep(size)

    await bench.time(trio.to_thread.run_sync, simulate, test)
