"""Every file in docs/examples runs to its end and prints what it should."""

from __future__ import annotations

import re
import runpy

import pytest
import trio

from clusterkit.errors import CallTimeout
from clusterkit.testing import simulated

from .checkouts import ROOT, run_python
from .pages import PAGES, name_of

EXAMPLES = ROOT / "docs" / "examples"

PRINTED = {
    "hello.py": r"""
        the counter says 42
        user:42 belongs to (foo|bar)
    """,
    "hello_asyncio.py": "the counter says 42",
    "counter.py": r"""
        add 5: 15
        after the reset: 1
        refused: .*1 is less than 100
        still there: 1
        crashed: ZeroDivisionError
        after the restart: 10
        restarts: 1
    """,
    "database.py": r"""
        ready at once: False
        connecting to the database of db1
        ready, with db1
        rows: 1
        ServicesReady\(\)
        ServicesNotReady\(missing=\('db',\)\)
        connecting to the database of db2
        ready again, with db2
    """,
    "found.py": r"""
        members: bar baz foo
        found by: beacons
    """,
    "master.py": r"""
        ccc is the master now
        taken: order of ccc
        bb is the master now
        taken: order of bb
        the epoch of ccc is over: True
    """,
    "fanout.py": r"""
        bar eaba11c2
        baz eaba11c2
        nowhere NodeUnknown
    """,
    "files.py": r"""
        written: 10000000
        file: large
        read: 10000000 of 10000000
        it begins with b'\\x00\\x00\\x00' and that is enough
        refused: files@bar read: none
        found: \['apple pie', 'an apple'\]
    """,
    "chores.py": r"""
        ann does sweep
        bob takes paint and is never seen again
        ann does paint
    """,
    "limiter.py": r"""
        alice: \[True, True, False\]
        her limiter is on bar
        her limiter is on foo
        alice: False
        bob: True
    """,
    "rides.py": """
        the route has 11 km
        ann's offer is accepted
        expired offers: 1
    """,
    "cart.py": r"""
        {'tea': 1}
        killed \w+
        {'tea': 1, 'milk': 1}
        killed \w+
        {'tea': 1, 'milk': 1, 'sugar': 1}
    """,
    "auction.py": r"""
        the violin is on bar
        the violin is on foo
        refused: .*the best bid is 10
        ann reads: the violin goes to bob for 12
        bob reads: the violin goes to bob for 12
        the screen shows {'violin': 12}
    """,
    "auction_deploy.py": "all seeds pass",
    "statement.py": "",
    "invoices.py": "",
    "lobby.py": "",
    "renewals.py": "",
    "bank_crashes.py": "all seeds pass",
    "checkout_outage.py": "all seeds pass",
    "export.py": "all seeds pass",
    "trip_cancels.py": "all seeds pass",
    "orders.py": "",
    "bank_day.py": """
        ann has 70
        refused: .*cannot take 500 of 70 cents
        bob has 50
        the milk is refunded
        ann has 50
    """,
    "nightly.py": r"""
        (foo|bar|baz) sends the mail of [-\d]{10}, with token \d+
        all 3 nodes know that it is sent
    """,
    "ping.py": r"""
        members: bar foo
        ping bar: pong
        hello from another process
        1000 calls, one after the other: \d+ µs each
        bar ended with status 0
        members: foo
    """,
    "pressure.py": r"""
        orders: all 1000 are sent
        thumbnails: 150 are put off
        Busy\(reason='mailbox_full', peer='foo', actor='thumbnails', n=\d+\)
        Dropped\(reason='mailbox_oldest', peer='foo', actor='temperature', n=\d+\)
        busy: {'mailbox_full': 150} dropped: {'mailbox_oldest': 900}
    """,
    "kv.py": r"""
        100 keys found: bar=100 foo=100
        100 keys found: bar=67 baz=69 foo=64
        100 keys found: bar=100 foo=100
    """,
    "service.py": r"""
        apple 1
        pear 1
        apple 2
        tally: \{'apple': 2, 'pear': 1\} shutdown
        stopped
    """,
    "simulate.py": "all seeds pass",
    "outage.py": """
        tea saved
        the server is away
        milk saved
    """,
    "supervisor.py": """
        tea: saved
        milk: RemoteFault
        shop waits for the server
        milk: saved
    """,
}
"""What each prints, line by line, as regular expressions."""


CRASH = {"counter.py", "supervisor.py", "outage.py"}
"""Examples in which actors crash, to show what happens then. The log is on stderr."""

IMPORTED = {"bank.py", "checkout.py", "inbox.py", "parcel.py", "trip.py", "webhooks.py"}
IMPORTED |= {"two_nodes.py"}
"""These only define classes or tests. Other examples and tests run them."""

PROGRAMS = sorted(p for p in EXAMPLES.glob("*.py") if p.name not in IMPORTED)

STORED = ["bank_day.py", "cart.py"]


@pytest.mark.parametrize("example", PROGRAMS, ids=lambda p: p.name)
def test_example_prints_what_it_should(example) -> None:
    check_printed(example)


@pytest.mark.parametrize("name", ["limiter.py", *STORED])
def test_example_runs_on_each_store(name, store_url) -> None:
    check_printed(EXAMPLES / name, store_url)


def test_bank_fits_in_eighty_lines() -> None:
    assert len((EXAMPLES / "bank.py").read_text().splitlines()) <= 80


@simulated(seeds=[0])
async def test_a_chore_that_is_done_as_its_lease_ends_does_not_return(sim) -> None:
    example = runpy.run_path(str(EXAMPLES / "chores.py"))
    cls, node = example["Chores"], await sim.start("one")
    chores = await node.start("chores", cls)
    for chore in ("sweep", "paint"):
        await chores.cast(cls.put, chore)
    assert await chores.call(cls.take) == "sweep"
    node.pause("chores")  # as behind a slow handler: the timer fires before `done` runs
    await chores.cast(cls.done, "sweep")
    await trio.sleep(2 * example["LEASE"])
    node.resume("chores")
    assert await chores.call(cls.take) == "paint"  # a crash would have lost it
    await chores.cast(cls.done, "paint")
    with pytest.raises(CallTimeout):
        await chores.call(cls.take)


def check_printed(example, *arguments) -> None:
    lines = PRINTED[example.name].strip().splitlines()
    expected = "".join(f"{line.strip()}\n" for line in lines)
    run = run_python(example, *arguments)
    assert run.returncode == 0
    if example.name in CRASH:
        assert run.stderr.startswith("actor_crashed")
    else:
        assert run.stderr == ""
    assert re.fullmatch(expected, run.stdout), run.stdout


def test_commands_that_run_an_example_use_the_virtual_environment() -> None:
    commands = [
        (name_of(page), command)
        for page in PAGES
        for command in re.findall(r"[\w./]*python docs/examples/\w+", page.read_text())
    ]
    assert commands
    wrong = [c for c in commands if not c[1].startswith(".venv/bin/python ")]
    assert wrong == []
