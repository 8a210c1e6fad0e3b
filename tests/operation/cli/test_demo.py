"""`cluster-cli demo`."""

import os
import re
import signal
import socket
import subprocess
import sys
import time
from contextlib import closing
from datetime import timedelta

import pexpect
import pytest

from clusterkit import call
from clusterkit.cli.demo import tour
from clusterkit.cli.demo.bank import Account, Order
from clusterkit.cli.demo.tour import NAMES, Demo, NodeProcess, free_ports
from clusterkit.errors import ClusterError
from clusterkit.testing import simulated


async def test_a_node_that_is_late_is_named(tmp_path, monkeypatch):
    monkeypatch.setattr(tour, "START_TIMEOUT", 0.0)
    monkeypatch.setattr(NodeProcess, "start", lambda _: None)
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        foo = NodeProcess("foo", deaf.getsockname()[1], tmp_path, "monster")
        with pytest.raises(ClusterError, match="foo has not started within 0 s"):
            await Demo({"foo": foo}, "monster", print).play()


def check_all_steps(shown):
    for name in NAMES:
        assert f"{name}@127.0.0.1:" in shown
    for text in ("-> 5", "10 queued", "1 2 3 4 5 6 7 8 9 10"):
        assert text in shown
    assert re.search(
        r"kill -9 baz .*\n  60 transfers, and no call has failed\n"
        r".* charged on baz, paid on (foo|bar)\n  the sum holds: .* = 6000\n",
        shown,
    )


async def test_the_audit_notices_a_lost_cent():
    class Poorer:
        async def call(self, command, values, timeout):
            return {"posts": []} if command == "posts" else 999

    with pytest.raises(ClusterError, match=r"hold \{'ann': 999\}, not \{'ann': 1000\}"):
        await Demo({}, "monster", print)._audit(Poorer(), {"ann": 1000})


@simulated
async def test_an_order_without_money_or_confirmation_pays_nobody(sim):
    node = await sim.start("foo", entities=[Account, Order], store="db")
    large, forgotten = node.entity(Order, "1"), node.entity(Order, "2")
    await large.call(Order.place, "ann", "bob", 1001)
    await forgotten.call(Order.place, "ann", "bob", 5)
    await sim.skip(timedelta(days=1, minutes=1))
    assert await large.call(Order.status) == "ann has only 1000 cents"
    assert await forgotten.call(Order.status) == "nobody has confirmed the order"
    for key in ("ann", "bob"):
        assert await node.entity(Account, key).call(Account.balance) == 1000


@pytest.mark.parametrize("has_acted", [True, False])
@simulated(seeds=[0])
async def test_a_charge_without_an_answer_is_reversed_once(sim, has_acted):
    class Unlucky(Order, kind="order"):
        async def _book(self, customer: str, cents: int) -> str:
            if cents > 0 or has_acted:
                await super()._book(customer, cents)
            if cents < 0:
                raise ConnectionError
            return ""

        @call
        async def cancel(self):
            await self.checkout.cancel()

    node = await sim.start("foo", entities=[Account, Unlucky], store="db")
    order = node.entity(Unlucky, "1")
    await order.call(Unlucky.place, "ann", "bob", 5)
    await sim.skip(timedelta(seconds=5))
    await order.call(Unlucky.cancel)
    await sim.skip(timedelta(minutes=1))
    assert await order.call(Unlucky.status) == "cancelled"
    assert await node.entity(Account, "ann").call(Account.balance) == 1000


def test_the_demo_shows_all_steps_and_its_commands_work_at_the_prompt(tmp_path):
    """The test of the README's first screen runs the demo without a terminal."""
    with closing(at_the_prompt(tmp_path)) as demo:
        check_all_steps(demo.before.replace("\r", ""))
        suggested = re.findall(
            r"^  (.+)\r$", demo.before.split("Try these")[1], re.MULTILINE
        )
        answers = ["checkout.*confirm", "confirmed", "Account.*movements"]
        for command, answer in [
            *zip(suggested, answers, strict=True),
            ("entity list account", "ann.*fay"),
            ("posts --failed", "no posts"),
            ("reminders", "no reminders"),
            ("jobs", "no jobs"),
        ]:
            demo.send(f"{command}\r")
            demo.expect(answer)
        demo.send("exit\r")
        demo.expect(pexpect.EOF)
    assert demo.exitstatus == 0
    assert list(tmp_path.iterdir()) == []


def at_the_prompt(folder):
    """Run the demo on a terminal, until it has opened its prompt."""
    env = {"HOME": str(folder), "TMPDIR": str(folder), "TERM": "xterm"}
    env |= {"PATH": "/usr/bin:/bin", "PROMPT_TOOLKIT_NO_CPR": "1"}
    demo = pexpect.spawn(
        sys.executable, ["-m", "clusterkit", "demo"], env=env, encoding="utf-8"
    )
    demo.expect("protocol 1", timeout=100)
    return demo


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGHUP])
def test_the_nodes_end_with_a_demo_that_is_killed(tmp_path, number):
    with closing(at_the_prompt(tmp_path)) as demo:
        nodes = children(demo.pid)
        assert len(nodes) == len(NAMES)
        os.kill(demo.pid, number)
        demo.expect(pexpect.EOF)
        until(lambda: not any(map(runs, nodes)))
        until(lambda: not list(tmp_path.glob("clusterkit-demo-*")))


def children(parent):
    """Return the processes that `parent` has started."""
    listing = subprocess.run(
        ["ps", "-A", "-o", "pid=,ppid="], capture_output=True, text=True, check=True
    )
    pairs = [map(int, line.split()) for line in listing.stdout.splitlines()]
    return [pid for pid, started_by in pairs if started_by == parent]


def runs(pid):
    state = subprocess.run(
        ["ps", "-o", "stat=", "-p", str(pid)],
        capture_output=True,
        text=True,
        check=False,
    )
    return bool(re.match("[^Z]", state.stdout))


def until(condition):
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline


def test_free_ports_are_distinct():
    assert len(set(free_ports(3))) == 3


def test_the_nodes_take_no_settings_of_the_users_own_cluster(tmp_path, monkeypatch):
    for name in ("CONFIG", "HTTP", "MEET", "TLS_CA", "COOKIE"):
        monkeypatch.setenv(f"CLUSTERKIT_{name}", "theirs")
    given = {}
    monkeypatch.setattr(subprocess, "Popen", lambda _, env, **__: given.update(env))
    NodeProcess("foo", 1, tmp_path, "monster").start()
    settings = {k: v for k, v in given.items() if k.startswith("CLUSTERKIT_")}
    assert settings == {"CLUSTERKIT_COOKIE": "monster"}
    assert given["PATH"] == os.environ["PATH"]
