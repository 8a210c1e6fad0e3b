"""Services: providers, needs, and hooks that set providers up."""

from __future__ import annotations

import logging

import pytest
import trio

from clusterkit import GenServer
from clusterkit.cluster.reserved_names import MEMBERS
from clusterkit.cluster.services.announcements import HIDDEN_FOR
from clusterkit.cluster.services.services import Service
from clusterkit.cluster.state.reconciliation import Answers
from clusterkit.core.swim import ALIVE
from clusterkit.errors import ConfigError, EncodeError, MessageTooLarge, NodeDown
from clusterkit.events import (
    ServiceChanged,
    ServiceDown,
    ServiceFailed,
    ServicesNotReady,
    ServicesReady,
    ServiceUp,
)
from clusterkit.testing import simulate
from tests.promises import Promise
from tests.sim.rings import at, form, listening, until

KINDS = (
    ServiceUp,
    ServiceChanged,
    ServiceDown,
    ServiceFailed,
    ServicesReady,
    ServicesNotReady,
)


def test_a_node_is_ready_when_a_member_offers_the_needed_service(sim_seed):
    async def main(sim):
        a, b, c = await form(sim, "abc")
        async with listening(a, *KINDS) as received:
            a.services.need("db")
            assert not a.services.is_ready
            assert a.services.missing == ("db",)
            b.services.advertise("other", 1)
            await trio.sleep(1)
            assert not a.services.is_ready
            b.services.advertise("db", {"port": 5432})
            with trio.fail_after(0.5):
                there = await a.services.ready()
            assert there == {"db": (Service("db", "b", {"port": 5432}),)}
            assert a.services.is_ready
            assert a.services.names() == ("db", "other")
            await until(lambda: ServicesReady() in received)
        assert received == [
            ServiceUp("other", "b", 1),
            ServiceUp("db", "b", {"port": 5432}),
            ServicesReady(),
        ]
        assert c.services.is_ready  # it needs nothing
        assert await c.services.ready() == {}

    simulate(main, seed=sim_seed)


@Promise("nodes-agree")
def test_a_need_is_satisfied_by_an_existing_provider(sim_seed):
    async def main(sim):
        a, b, _ = await form(sim, "abc")
        b.services.advertise("db")
        await until(lambda: a.services.all("db"))
        async with listening(a, *KINDS) as received:
            a.services.need("db")
            assert a.services.is_ready
        assert received == [ServicesReady()]

    simulate(main, seed=sim_seed)


def test_a_node_can_offer_several_services_and_use_its_own(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        a.services.advertise("queue", 1)
        a.services.advertise("web", 2)
        a.services.need("queue", "web")
        assert a.services.is_ready
        await until(lambda: b.services.names() == ("queue", "web"), 0.5)

    simulate(main, seed=sim_seed)


@Promise("service-events-in-order")
@Promise("nodes-agree")
@pytest.mark.parametrize("how", ["withdraw", "crash", "stop", "remove"])
def test_events_report_the_loss_of_a_provider_and_the_next_one(sim_seed, how):
    async def main(sim):
        a, b, c = await form(sim, "abc")
        a.services.need("db", "queue")
        for name in ("db", "queue"):
            b.services.advertise(name)
        await a.services.ready()
        async with listening(a, *KINDS) as received:
            if how == "withdraw":
                assert b.services.withdraw("db")
                assert b.services.withdraw("queue")
                assert not b.services.withdraw("queue")
            elif how == "crash":
                await sim.crash("b")
            elif how == "stop":
                await sim.stop("b")
            else:
                await a.gossip.remove("b")
            await until(lambda: set(a.services.missing) == {"db", "queue"}, 10)
            c.services.advertise("db")
            c.services.advertise("queue")
            await until(lambda: ServicesReady() in received)
        assert received == [
            ServiceDown("db", "b"),
            ServicesNotReady(("db",)),
            ServiceDown("queue", "b"),
            ServiceUp("db", "c", None),
            ServiceUp("queue", "c", None),
            ServicesReady(),
        ]

    simulate(main, seed=sim_seed)


@Promise("service-events-in-order")
def test_a_changed_info_is_published(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        with pytest.raises(ConfigError, match="does not advertise 'db'"):
            b.services.update("db", 2)
        b.services.advertise("db", 1)
        await until(lambda: a.services.all("db"))
        async with listening(a, *KINDS) as received:
            b.services.update("db", 2)
            await until(lambda: a.services.all("db") == (Service("db", "b", 2),), 0.5)
            b.services.advertise("db", 2)
            await trio.sleep(1)
        assert received == [ServiceChanged("db", "b", 2)]

    simulate(main, seed=sim_seed)


@Promise("service-events-in-order")
def test_each_life_of_a_provider_has_its_events_in_order(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab", disk=True)
        kinds = ServiceUp, ServiceChanged, ServiceDown
        async with listening(a, *kinds) as there:
            async with listening(b, *kinds) as here:
                for info in (1, 2, 3, None, 4):
                    if info is None:
                        b.services.withdraw("db")
                    else:
                        b.services.advertise("db", info)
                    await trio.sleep(1)
            b = await sim.restart("b")  # before it is found dead
            b.services.advertise("db", 5)
            await trio.sleep(5)
        down = ServiceDown("db", "b")
        changes = [ServiceChanged("db", "b", info) for info in (2, 3)]
        assert here == [
            ServiceUp("db", "b", 1),
            *changes,
            down,
            ServiceUp("db", "b", 4),
        ]
        assert there == [*here, down, ServiceUp("db", "b", 5)]

    simulate(main, seed=sim_seed)


@Promise("service-hooks-in-order")
def test_hooks_run_in_order_before_a_provider_is_used(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        ran = []

        def hook(label):
            async def run(service):
                ran.append((label, service.node, service.info))
                await trio.sleep(1)

            return run

        a.services.setup("db", hook(1))
        a.services.setup("db", hook(2))
        b.services.advertise("db", "x")
        began = sim.now
        await a.services.ready()
        assert 1.99 < sim.now - began < 2.5
        assert ran == [(1, "b", "x"), (2, "b", "x")]

    simulate(main, seed=sim_seed)


@Promise("service-hooks-in-order")
def test_hooks_keep_their_order_through_a_failure_and_a_new_info(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        ran = {"a": [], "b": []}

        def hook(label):
            async def run(service):
                await trio.sleep({"x": 0.3, "y": 0.2, "z": 0.1}[label])
                ran[service.node].append(f"{label}{service.info}")
                if ran[service.node] == ["x1", "y1"]:
                    raise OSError("not yet")

            return run

        for label in "xy":
            a.services.setup("db", hook(label))
        for node in (a, b):
            node.services.advertise("db", 1)
        await trio.sleep(0.1)
        a.services.setup("db", hook("z"))  # while the first one runs
        await until(lambda: len(a.services.all("db")) == 2)
        b.services.update("db", 2)
        await until(lambda: a.services.all("db")[1].info == 2)
        first = ["x1", "y1", "y1", "z1"]
        assert ran == {"a": first, "b": [*first, "x2", "y2", "z2"]}

    simulate(main, seed=sim_seed)


@Promise("service-hooks-in-order")
def test_a_new_hook_runs_for_existing_providers(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        a.services.need("db")
        b.services.advertise("db", "x")
        await a.services.ready()
        ran = []

        async def hook(service):
            await trio.sleep(1)
            ran.append(service)

        async with listening(a, *KINDS) as received:
            a.services.setup("db", hook)
            assert not a.services.is_ready
            await until(lambda: len(received) == 2)
        assert ran == [Service("db", "b", "x")]
        assert received == [ServicesNotReady(("db",)), ServicesReady()]

    simulate(main, seed=sim_seed)


@Promise("service-events-in-order")
def test_a_provider_is_not_used_until_its_hook_succeeds(sim_seed):
    async def main(sim):
        a, b, c = await form(sim, "abc")
        tries = []

        async def hook(service):
            tries.append((service.node, sim.now))
            if service.node == "b" and len(tries) < 4:
                raise OSError("not yet")

        a.services.setup("db", hook)
        async with listening(a, *KINDS) as received:
            b.services.advertise("db")
            await until(lambda: tries)
            assert a.services.all("db") == ()
            c.services.advertise("db")
            await until(lambda: a.services.is_ready)
            assert [s.node for s in a.services.all("db")] == [
                "c"
            ]  # b's hook still fails
            await until(lambda: len(a.services.all("db")) == 2, 20)
        assert received == [
            ServiceFailed("db", "b", "OSError: not yet"),
            ServiceUp("db", "c", None),
            ServicesReady(),
            ServiceFailed("db", "b", "OSError: not yet"),
            ServiceUp("db", "b", None),
        ]
        at_b = [when for node, when in tries if node == "b"]
        assert at_b[1] - at_b[0] == pytest.approx(1)
        assert at_b[2] - at_b[1] == pytest.approx(2)

    simulate(main, seed=sim_seed)


@Promise("service-events-in-order")
def test_a_provider_withdrawn_during_its_setup_is_never_used(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        ended = []

        async def hook(_):
            try:
                await trio.sleep(100)
            finally:
                ended.append(sim.now)

        a.services.setup("db", hook)
        async with listening(a, *KINDS) as received:
            b.services.advertise("db")
            await trio.sleep(1)
            b.services.withdraw("db")
            await until(lambda: ended, 0.5)
            await trio.sleep(5)
        assert received == []

    simulate(main, seed=sim_seed)


@Promise("service-events-in-order")
def test_the_old_info_is_used_until_the_new_one_is_set_up(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        seen = []

        async def hook(service):
            await trio.sleep(1)
            if service.info == "bad":
                raise ValueError("bad")
            seen.append(service.info)

        a.services.setup("db", hook)
        b.services.advertise("db", 1)
        await a.services.ready()
        async with listening(a, *KINDS) as received:
            b.services.update("db", 2)
            await trio.sleep(0.5)
            assert a.services.is_ready
            assert a.services.all("db")[0].info == 1
            b.services.update("db", 3)  # this cancels the hook for 2
            await until(lambda: a.services.all("db")[0].info == 3)
            b.services.update("db", "bad")
            await until(lambda: not a.services.is_ready)
        assert seen == [1, 3]
        assert received == [
            ServiceChanged("db", "b", 3),
            ServiceFailed("db", "b", "ValueError: bad"),
            ServiceDown("db", "b"),
            ServicesNotReady(("db",)),
        ]

    simulate(main, seed=sim_seed)


@Promise("service-hooks-in-order")
def test_a_restarted_provider_is_set_up_again(sim_seed):
    async def main(sim):
        a, _ = await form(sim, "ab", disk=True)
        sim.nodes["b"].services.advertise("db", 1)
        ran = []

        async def hook(service):
            ran.append(service.info)

        a.services.setup("db", hook)
        await a.services.ready()
        await sim.crash("b")
        await until(lambda: not a.services.is_ready, 10)
        b = await sim.restart("b")
        b.services.advertise("db", 2)
        await a.services.ready()
        assert ran == [1, 2]

    simulate(main, seed=sim_seed)


async def raise_incarnation(node, by):
    """Let a node refute a claim about a later incarnation. Its keys keep theirs."""
    claim = [node.incarnation + 5, 0, ALIVE, []]
    await by.call(f"{MEMBERS}@{node.name}", "tell", {node.name: claim})


@Promise("nodes-agree")
def test_a_node_whose_incarnation_rises_stays_provider_and_master(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        b.services.advertise("db")
        a.masters.stand()
        b.masters.stand(weight=2)
        await until(a.masters.all)
        masters = a.masters.all()
        await raise_incarnation(b, by=a)
        await until(lambda: not a.services.all("db"))
        assert b.services.all("db")
        await until(lambda: a.services.all("db"), 0.5)
        await trio.sleep(2 * HIDDEN_FOR)
        assert a.masters.all() == b.masters.all() == masters

    simulate(main, seed=sim_seed)


@Promise("nodes-agree")
def test_a_live_provider_that_does_not_confirm_its_keys_comes_back(
    sim_seed, monkeypatch
):
    async def main(sim):
        a, b = await form(sim, "ab")
        b.services.advertise("db")
        await until(lambda: a.services.all("db"))
        monkeypatch.setattr(Answers, "exchange", lambda *_: "not valid")
        await raise_incarnation(b, by=a)
        await until(lambda: not a.services.all("db"))
        await trio.sleep(HIDDEN_FOR - 1)
        assert not a.services.all("db")
        await until(lambda: a.services.all("db"), 2)

    simulate(main, seed=sim_seed)


@Promise("nodes-agree")
def test_the_same_announcement_counts_after_a_quick_restart(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab", disk=True)
        received = []

        async def handle(message):
            received.append(message)

        b.channels.join("news", handle)
        await trio.sleep(1)
        await sim.crash("b")
        b = await sim.restart("b")
        b.channels.join("news", handle)
        await trio.sleep(1)
        await a.channels.send("news", 1)
        await until(lambda: received, 1)

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("name", [None, "", "a b", "-x", 5, "x" * 101])
def test_an_invalid_service_name_is_rejected(name):
    async def main(sim):
        a = await sim.start("a")
        for use in (a.services.advertise, a.services.need, a.services.withdraw):
            with pytest.raises(ConfigError, match="name"):
                use(name)

    simulate(main)


def test_an_info_that_cannot_be_sent_is_rejected():
    async def main(sim):
        a = await sim.start("a")
        with pytest.raises(EncodeError):
            a.services.advertise("db", object())
        with pytest.raises(MessageTooLarge):
            a.services.advertise("db", "x" * 40_000)
        assert a.services.names() == ()
        assert repr(a.services) == "<Services needed=[] missing=[]>"

    simulate(main)


def test_a_node_is_ready_only_after_a_hook_for_an_existing_provider(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        b.services.advertise("db")
        await until(lambda: a.services.all("db"))

        async def hook(_):
            await trio.sleep(1)

        async with listening(a, *KINDS) as received:
            a.services.setup("db", hook)
            await trio.sleep(0.5)
            assert received == []
            await until(lambda: received)
        assert received == [ServicesReady()]

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("how", ["shutdown", "stop", "crash"])
def test_ready_raises_node_down_when_the_node_shuts_down(how):
    async def main(sim):
        a = await sim.start("a")
        a.services.need("db", "cache")
        outcomes = []

        async def wait():
            with pytest.raises(NodeDown, match="db, cache") as caught:
                await a.services.ready()
            outcomes.append(caught.value.outcome)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(wait)
            await trio.sleep(1)
            assert outcomes == []
            await (a.shutdown() if how == "shutdown" else getattr(sim, how)("a"))
        await wait()
        assert outcomes == ["not sent"] * 2

    simulate(main)


class WaitsForOther(GenServer):
    """Waits for a service of another node, which this node cannot have met yet."""

    async def init(self):
        self.node.services.need("db")
        with trio.move_on_after(60):
            await self.node.services.ready()


class WaitsForOwn(WaitsForOther):
    """Waits for a service that its own node offers."""

    async def init(self):
        self.node.services.advertise("db")
        await super().init()


def test_waiting_for_services_too_early_is_logged(caplog):
    async def main(sim):
        await sim.start("a", actors={"late": WaitsForOwn})
        assert not caplog.records
        b = await sim.start("b", actors={"early": WaitsForOther}, seeds=[at("a")])
        await b.services.ready()

    with caplog.at_level(logging.WARNING):
        simulate(main)
    (warning,) = [
        r.getMessage() for r in caplog.records if "too_early" in r.getMessage()
    ]
    assert "missing=db" in warning
    assert "node.start" in warning


def test_need_adds_no_service_if_one_name_is_invalid():
    async def main(sim):
        a = await sim.start("a")
        with pytest.raises(ConfigError, match="service name 'no name'"):
            a.services.need("db", "no name")
        assert a.services.missing == ()

    simulate(main)


@pytest.mark.parametrize("hook", [None, 5, "hook"])
def test_a_hook_must_be_callable(hook):
    async def main(sim):
        a = await sim.start("a")
        with pytest.raises(ConfigError, match="a hook is an async function"):
            a.services.setup("db", hook)
        assert a.services.is_ready

    simulate(main)


def test_ready_returns_only_services_with_a_provider():
    async def main(sim):
        a = await sim.start("a")
        a.services.need("db")

        async def use():
            assert (await a.services.ready())["db"]

        for _ in range(20):
            a.services.advertise("db")
            async with trio.open_nursery() as nursery:
                nursery.start_soon(use)
                await trio.lowlevel.checkpoint()
                a.services.withdraw("db")
                await trio.lowlevel.checkpoint()
                nursery.cancel_scope.cancel()

    simulate(main)


@Promise("service-hooks-in-order")
def test_a_provider_that_restarts_with_the_same_info_is_set_up_again(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab", disk=True)
        ran = []

        async def hook(service):
            ran.append(service.info)

        b.services.advertise("db", "url")
        a.services.setup("db", hook)
        await a.services.ready()
        async with listening(a, *KINDS) as received:
            await sim.crash("b")
            b = await sim.restart("b")
            b.services.advertise("db", "url")
            await until(lambda: len(ran) == 2)
            await trio.sleep(1)
        assert received == [
            ServiceDown("db", "b"),
            ServicesNotReady(("db",)),
            ServiceUp("db", "b", "url"),
            ServicesReady(),
        ]

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("_service.", ["info", 1]),
        ("_service.a b", ["info", 1]),
        ("_service." + "x" * 101, ["info", 1]),
        ("_service.db", []),
        ("_service.db", ["info"]),
        ("_service.db", ["info", "1"]),
        ("_service.db", {}),
    ],
    ids=["empty", "blank", "long", "nothing", "no incarnation", "text", "map"],
)
def test_invalid_announcements_of_services_are_ignored(key, value):
    async def main(sim):
        a, b = await form(sim, "ab")
        b.services.advertise("other")
        b.services._announcements.announce(key, value)
        await until(lambda: key in a.state.keys("b"))
        assert a.services.names() == ("other",)

    simulate(main)


@Promise("service-hooks-in-order")
@pytest.mark.parametrize("how", ["update", "withdraw", "restart"])
def test_a_cancelled_hook_finishes_before_the_next_run(sim_seed, how):
    async def main(sim):
        a, b = await form(sim, "ab", disk=True)
        running, others, seen = [], [], []

        async def hook(service):
            others.extend(running)
            running.append(service.info)
            try:
                await trio.sleep(1)
                seen.append(service.info)
            finally:
                with trio.CancelScope(shield=True):
                    await trio.sleep(0.5)
                running.remove(service.info)

        a.services.setup("db", hook)
        b.services.advertise("db", 1)
        await trio.sleep(0.5)
        if how == "withdraw":
            b.services.withdraw("db")
            await trio.sleep(0.2)
        elif how == "restart":
            await sim.crash("b")
            b = await sim.restart("b")
        b.services.advertise("db", 2)
        await a.services.ready()
        assert seen == [2]
        assert others == []

    simulate(main, seed=sim_seed)


def test_a_hook_may_be_a_plain_function():
    async def main(sim):
        a = await sim.start("a")
        seen = []
        a.services.setup("db", lambda service: seen.append(service.node))
        a.services.advertise("db")
        await until(lambda: a.services.all("db"))
        await trio.sleep(60)
        assert seen == ["a"]

    simulate(main)
