"""`top`, `actors --watch` and `trace`, on a terminal and without one."""

import json
import re
import signal
import termios

import pytest

from clusterkit import Entity, GenServer, call
from tests.operation.cli.terminals import HOSTILE, terminal
from tests.waiting import TIMEOUT, until


class Worker(GenServer):
    @call
    def fail(self):
        raise ValueError(HOSTILE)


class Cart(Entity, Worker):
    pass


@pytest.fixture
async def bar(foo, start_node):
    async with start_node(
        "bar", actors={"worker": Worker}, entities={"cart": Cart}
    ) as node:
        await foo.meet(node.address)
        await until(lambda: node.ring.is_defined("foo"))
        yield node


async def test_top_follows_keys_and_the_size_of_the_terminal(
    foo, bar, at_foo, monkeypatch
):
    monkeypatch.setenv("NO_COLOR", "1")
    await at_foo("call", "worker@bar", "fail")
    with terminal(foo, "top") as tty:
        await tty.expect(r"worker +bar.*ValueError: \\x1b")
        tty.type("sp/zz\r")
        await tty.expect("PAUSED.*no actors match.*sort: mailbox")
        termios.tcsetwinsize(tty.theirs, (5, 10))
        tty.process.send_signal(signal.SIGWINCH)
        await tty.expect("q quit  s…")
        tty.type("q")
        assert await tty.status() == 0
        assert set(re.findall(r"\x1b\[([\d;]*)m", tty.read())) == {"0"}


async def test_all_three_run_at_the_prompt(foo, bar, at_foo):
    with terminal(foo) as tty:
        await tty.expect("foo>")
        tty.type("actors bar --watch\r")
        await tty.expect("actors of bar.*worker")
        tty.type("\x03")
        await tty.expect("foo>")
        tty.type("trace worker@bar\r")
        await tty.expect("tracing worker on bar")
        await at_foo("call", "worker@bar", "fail")
        await tty.expect(r"foo .* call fail\(\)  failed: ValueError")
        tty.process.send_signal(signal.SIGINT)
        await tty.expect("foo>")
        tty.type("top\r")
        await tty.expect("q quit")
        tty.process.terminate()
        assert await tty.status() == 128 + signal.SIGTERM


@pytest.mark.parametrize("name", ["INT", "TERM", "HUP", "QUIT", "USR1"])
async def test_a_signal_restores_the_terminal(foo, name):
    with terminal(foo, "top") as tty:
        await tty.expect("q quit")
        tty.process.send_signal(number := signal.Signals[f"SIG{name}"])
        assert await tty.status() == 128 + number


@pytest.mark.parametrize(
    ("line", "shown"),
    [
        ("top", "successor"),
        ("actors --watch --json", "successor"),
        ("trace worker", "foo again"),
    ],
)
async def test_a_node_that_goes_is_waited_for(foo, start_node, line, shown):
    await foo.start("worker", Worker)
    with terminal(foo, *line.split()) as tty:
        await tty.expect("worker")
        await foo.shutdown()
        await tty.expect("trying again")
        async with start_node("foo", port=foo.port, actors={"successor": Worker}):
            await tty.expect(shown)
        tty.process.send_signal(signal.SIGINT)
        assert await tty.status() == 130


async def test_an_entity_is_traced_as_json(foo, bar, at_foo):
    await until(lambda: foo._runtime.router.owner("cart/a b"))
    with terminal(foo, "trace", "--json", "cart/a b") as tty:
        await tty.expect("tracing cart/a b on bar")
        await at_foo("call", "cart/a b", "fail", "--timeout", TIMEOUT)
        await tty.expect("}")
        assert json.loads(tty.read().splitlines()[-1])["outcome"] == "failed"
    await until(lambda: not bar._runtime.middleware.is_active)


async def test_trace_says_that_a_star_is_no_pattern(foo, bar):
    await until(lambda: foo._runtime.router.owner("cart/*"))
    with terminal(foo, "trace", "cart/*") as tty:
        await tty.expect("not a pattern")


async def test_without_a_terminal_top_prints_one_snapshot(foo, at_foo):
    await foo.start("worker", Worker)
    await at_foo("call", "worker", "fail")
    assert re.search(r"\nworker +foo +Worker +running +0 ", (await at_foo("top")).out)
    (member,) = (await at_foo("top", "--json")).data["members"]
    crash = member["report"]["actors"][0]["crash"]
    assert (crash["event"], crash["traceback"]) == ("fail", "")


async def test_mistakes_end_at_once(at_foo, bar):
    for line, text in {
        "trace nobody@bar": "no actor",
        "trace worker@baz": "not a member",
        "trace command": "the node itself",
        "trace card/x": "card",
        "top --sort size": "one of rate",
        "call _node@bar report 60 1": "only members",
    }.items():
        ran = await at_foo(*line.split())
        assert ran.status
        assert text in ran.err
