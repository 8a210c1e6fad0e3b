"""`start`, `stop`, `restart`, `pause` and `resume`, on the connected node and on another."""

from __future__ import annotations

import asyncio  # noqa: TID251 - actors of both kinds
from contextlib import suppress
from functools import partial
from itertools import product

import pytest
import trio

from clusterkit import GenServer, Middleware, Rejected, aio, call, cast, create_client
from clusterkit.cli.entity.stored_names import stored_names
from clusterkit.cli.prompt.completion import NameSnapshot, offers
from clusterkit.errors import ActorDown, CallTimeout, ClusterError, ConfigError
from clusterkit.node.commands.specs.actors import ACTION_TIME, ON_ACTORS
from clusterkit.node.overview.overview import overview_of
from clusterkit.runtime.process.ordered_restart import PATIENCE
from clusterkit.testing.sim import simulate
from tests.operation.cli.conftest import COOKIE
from tests.promises import Promise
from tests.sim.rings import form, until

FOR_EVER = 10**6


class Counter(GenServer):
    intensity = (0, 5.0)

    def __init__(self, total=0):
        self.total = total

    @call
    async def add(self, n):
        self.total += n
        return self.total

    @cast
    async def wait(self, began, event):
        began()
        await event()


def actors():
    return {"counter": partial(Counter, 10), "once": Counter()}


@pytest.fixture
async def foo(start_node):
    async with start_node("foo", actors=actors()) as node:
        yield node


@pytest.fixture
async def bar(foo, start_node):
    async with start_node("bar", actors=actors()) as node:
        await foo.meet(node.address)
        yield node


@pytest.fixture(params=["foo", "bar"])
def host(request, foo, bar):
    return foo if request.param == "foo" else bar


async def test_each_action_tells_what_it_has_done(at_foo, host):
    target = f"counter@{host.name}"

    async def act(action):
        ran = await at_foo(action, target, terminal=True)
        assert ran.status == 0, ran
        return ran.out.strip().removeprefix(f"{target} ")

    def states():
        return [a.state for a in host.statistics().actors if a.name == "counter"]

    assert await act("start") == "was started already"
    assert await act("resume") == "was not paused"
    assert (await act("pause"), states()) == ("is paused", ["paused"])
    assert await act("pause") == "was paused already"
    assert await act("start") == "was started already; it is paused"
    assert (await act("resume"), states()) == ("has resumed", ["running"])
    assert await host.call("counter", "add", 1) == 11
    assert await act("restart") == "has restarted"
    assert await host.call("counter", "add", 2) == 12
    assert (await act("stop"), states()) == ("has stopped", [])
    assert (await at_foo("start", target)).data == {
        "action": "start",
        "actor": "counter",
        "node": host.name,
        "state": "running",
        "changed": True,
        "handlers": 0,
    }
    assert await host.call("counter", "add", 3) == 13


@Promise("operator-starts-only-listed")
async def test_refusals_are_alike_on_each_node(at_foo, host):
    await host.start("extra", Counter)
    for name in ("extra", "once"):
        assert (await at_foo("stop", f"{name}@{host.name}")).status == 0
    for action, name, code, text in [
        ("start", "extra", "noproc", "which are: counter, once"),
        ("start", "once", ConfigError.code, "give its class"),
        ("stop", "extra", "noproc", "it has stopped"),
        ("restart", "once", "noproc", f"`start once@{host.name}`"),
        ("pause", "once", "noproc", f"`start once@{host.name}`"),
        ("resume", "once", "noproc", f"`start once@{host.name}`"),
        ("stop", "command", ConfigError.code, "belongs to the node itself"),
        ("pause", "cart/a", ConfigError.code, "entities start and end by themselves"),
    ]:
        ran = await at_foo(action, f"{name}@{host.name}")
        assert (ran.code, text in ran.err) == (code, True), ran
    assert "not a member" in (await at_foo("stop", "counter@baz")).err


async def test_an_actor_that_was_given_up_starts_again(at_foo, foo):
    with suppress(ClusterError):
        await foo.call("counter", "add", "crash")
    assert (await at_foo("actors")).status == 0
    assert foo.missing_actors == ["counter"]
    for action in ("start", "stop"):
        assert (await at_foo(action, "counter")).data["changed"]
        assert foo.is_ready


async def test_a_pause_names_the_handler_that_still_runs(at_foo, foo):
    began, go = trio.Event(), trio.Event()
    await foo.cast("counter", "wait", began.set, go.wait)
    await began.wait()
    ran = await at_foo("pause", "counter", terminal=True)
    go.set()
    assert ran.out == "counter@foo is paused; 1 handler is still running\n"


async def test_a_guard_of_call_refuses_each_action(start_node, cli):
    class NoCalls(Middleware):
        def incoming(self, message):
            if (message.actor, message.event) == ("command", "call"):
                raise Rejected(message.kwargs["event"])
            yield

    async with start_node("foo", actors=actors(), middleware=[NoCalls()]) as node:
        for action in ON_ACTORS:
            ran = await cli("-p", node.port, action, "counter")
            assert (ran.status, f"inspect:{action}" in ran.err) == (1, True)
        assert await node.call("counter", "add", 1) == 11


async def test_only_a_tool_may_send_the_commands(foo, bar):
    async with create_client("web", nodes=[foo.address], cookie=COOKIE) as program:
        for sender, row in product((bar, program), ON_ACTORS.values()):
            with pytest.raises(Rejected, match=r"only (a tool|tools) may"):
                await sender.call("command@foo", row.handler, target="counter")


async def test_tab_offers_the_actors_that_an_action_would_change(client, foo, bar):
    await bar.stop("counter")
    foo.pause("once")

    def tab(action, typed=""):
        return stored_names(client, typed, 5, actors_to=action)

    assert await tab("start") == ["counter@bar"]
    assert await tab("resume") == ["once"]
    assert await tab("pause") == ["counter", "once@bar"]
    assert await tab("stop", "once@") == ["once@bar", "once@foo"]
    known = NameSnapshot(nodes={}, stored=lambda _, actors_to: [f"to-{actors_to}"])
    assert [offer.word for offer in offers("stop -f t", known)] == ["to-stop"]


def slow_on(loop, plan):
    """Return a class whose `init` does what `plan` says next."""

    class Slow(aio.GenServer if loop is asyncio else GenServer):
        async def init(self):
            step = plan.pop(0)
            if isinstance(step, Exception):
                raise step
            await loop.sleep(step)

        @cast
        async def hang(self):
            await loop.sleep(FOR_EVER)

    return Slow


@pytest.mark.parametrize("loop", [trio, asyncio], ids=["trio", "asyncio"])
@pytest.mark.parametrize("via", ["a", "b"])
def test_an_action_that_is_not_done_says_so(loop, via):
    plan = [0, OSError("no disk"), PATIENCE + 5, FOR_EVER]

    async def main(sim):
        a, b = await form(sim, "ab", actors={"w": slow_on(loop, [0, *plan])})
        act = partial(
            overview_of(a if via == "a" else b).act, node="b", actor="w", by="ann"
        )
        await b.cast("w", "hang")
        with pytest.raises(CallTimeout, match=r"not stopped yet.* waits at .*--force"):
            await act("stop")
        assert [x.state for x in b.statistics().actors if x.name == "w"] == ["stopping"]
        with pytest.raises(ConfigError, match="it is stopping"):
            await act("start")
        assert (await act("force_stop"))["state"] == "stopped"
        with pytest.raises(ActorDown, match="has not started: OSError: no disk"):
            await act("start")
        with pytest.raises(CallTimeout, match="not started yet: its init waits at"):
            await act("start")
        for action in "start", "restart":
            with pytest.raises(ConfigError, match="about to start; `stop --force`"):
                await act(action)
        await until(lambda: not b._runtime.local("w").is_in_init)
        assert not (await act("start"))["changed"]
        await act("stop")
        with pytest.raises(CallTimeout):
            await act("start")
        assert (await act("force_stop"))["state"] == "stopped"

    simulate(main)


@pytest.mark.parametrize(
    ("intensity", "outcome"),
    [((0, 5.0), "stopped instead"), ((0, 5.0, 30.0), "tries again after a pause")],
)
def test_a_restart_gives_the_error_of_init(intensity, outcome):
    cls = slow_on(trio, [0, OSError("no disk"), 0])
    cls.intensity = intensity

    async def main(sim):
        [a] = await form(sim, "a", actors={"w": cls})
        with pytest.raises(ActorDown, match=f"{outcome}: OSError: no disk"):
            await overview_of(a).act("restart", "a", "w", by="ann")

    simulate(main)


async def test_actors_shows_one_that_is_stopping(at_foo, bar):
    began, go = trio.Event(), trio.Event()
    await bar.cast("counter", "wait", began.set, go.wait)
    await began.wait()
    bar._runtime.local("counter").request_stop()
    rows = (await at_foo("actors", "bar")).data
    go.set()
    assert [row["state"] for row in rows if row["name"] == "counter"] == ["stopping"]


def test_a_restart_does_not_swallow_a_pause():
    async def main(sim):
        [a] = await form(sim, "a", actors={"w": slow_on(trio, [0, 0])})
        act = partial(overview_of(a).act, node="a", actor="w", by="ann")
        await a.cast("w", "hang")
        await trio.sleep(1)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(act, "restart")
            await trio.sleep(0.5)
            with pytest.raises(ConfigError, match="it is being restarted"):
                await act("pause")

    simulate(main)


def test_a_tool_waits_as_long_as_the_node():
    assert ACTION_TIME == PATIENCE
