"""A node that reaches no other says so, and a rollout stalls at it for a bounded time."""

from __future__ import annotations

from math import inf

import pytest
import trio

from clusterkit.cluster.joining.isolation import LONGEST_WAIT
from clusterkit.testing import simulated
from clusterkit.web.health import why_not_ready
from tests.sim.rings import Listed, at, form, until

once = simulated(seeds=[0])
KNOWS = pytest.mark.parametrize("knows", ["members", "seeds", "addresses"])


def options(knows):
    """Return the options by which b knows of a, once they have met."""
    return {
        "members": {"disk": True},
        "seeds": {"seeds": [at("a")]},
        "addresses": {"discover": Listed("a:7022", "b:7022")},
    }[knows]


def warnings(caplog, peer="a"):
    return [m for m in caplog.messages if m.startswith(f"no_node_reached peer={peer}")]


async def stopped_b(sim, knows):
    a, b = await sim.start("a"), await sim.start("b", **options(knows))
    await b.meet(a.address)
    await trio.sleep(1)
    await sim.stop("b")
    return a


def block(sim, *, up=True):
    sim.network.wall("a", "b", up=up)
    sim.network.wall("b", "a", up=up)


@pytest.mark.parametrize(
    ("knows", "fault"),
    [
        ("members", "port"),
        *((knows, "cookie") for knows in ("members", "seeds", "addresses")),
    ],
)
@once
async def test_a_node_that_restarts_into_a_split_is_not_ready(
    sim, caplog, knows, fault
):
    a = await stopped_b(sim, knows)
    if fault == "port":
        block(sim)
    else:
        a.kernel.use_cookies([b"another cookie"])
    b = await sim.restart("b")
    for _ in range(22):
        assert why_not_ready(b) == [
            "the node has reached no other node since its start"
        ]
        assert (a.is_ready, b.is_ready) == (True, False)
        await trio.sleep(0.5)
    [line] = warnings(caplog)
    if knows == "seeds":
        line = next(m for m in caplog.messages if m.startswith("seed_not_met "))
    assert {"port": "no answer", "cookie": "cookie"}[fault] in line
    block(sim, up=False)
    a.kernel.use_cookies(b.kernel.cookies)
    await until(lambda: b.is_ready, 30)
    assert b.kernel.is_connected("a") or knows == "addresses"


@once
async def test_the_wait_is_bounded_and_the_log_lines_get_rarer(sim, caplog):
    await stopped_b(sim, "members")
    block(sim)
    b = await sim.restart("b")
    await trio.sleep(LONGEST_WAIT - 1)
    assert not b.is_ready
    await until(lambda: b.is_ready, 1.6)
    assert len(warnings(caplog)) == 3


@KNOWS
@pytest.mark.parametrize("other", ["runs", "has ended"])
@once
async def test_an_ordinary_start_is_ready_soon(sim, knows, other):
    await stopped_b(sim, knows)
    if other == "has ended":
        await sim.stop("a")
    b = await sim.restart("b")
    await until(lambda: b.is_ready, 1.5 if knows == "addresses" else 0.3)


@pytest.mark.parametrize("knows", ["seeds", "addresses"])
@once
async def test_silence_does_not_hold_a_node_that_knows_no_member(sim, caplog, knows):
    await stopped_b(sim, knows)
    block(sim)  # the other machine may be switched off
    b = await sim.restart("b")
    await until(lambda: b.is_ready, 2)
    await until(lambda: warnings(caplog), 12)


@once
async def test_a_first_node_does_not_wait_for_names_that_do_not_exist(sim):
    a = await sim.start("a", seeds=[at("a"), at("b")])
    await until(lambda: a.is_ready, 0.3)


@once
async def test_a_node_does_not_wait_for_another_ring(sim):
    await sim.start("a", ring="other")
    b = await sim.start("b", **options("addresses"))
    await until(lambda: b.is_ready, 1.5)


@pytest.mark.parametrize("end", ["stop", "crash"])
@once
async def test_the_last_node_stays_ready_and_restarts_without_a_wait(sim, caplog, end):
    _, b = await form(sim, "ab", disk=True)
    await trio.sleep(1)
    await getattr(sim, end)("a")
    block(sim)  # its machine is switched off
    for _ in range(22):
        assert b.is_ready
        await trio.sleep(0.5)
    assert len(warnings(caplog)) == (end == "crash")
    for _ in range(2):
        b = await sim.restart("b")
        await until(lambda b=b: b.is_ready, 1.1)
        await trio.sleep(1)


@once
async def test_a_node_that_has_company_again_waits_at_its_next_start(sim):
    await form(sim, "ab", disk=True)
    await sim.stop("a")
    await trio.sleep(1)
    await sim.restart("a")
    await trio.sleep(1)
    await sim.stop("b")
    block(sim)
    b = await sim.restart("b")
    await trio.sleep(5)
    assert not b.is_ready


class Slow:
    """A source whose look-ups take long, and then find some addresses or fail."""

    def __init__(self, seconds, *addresses, fails=False):
        self.seconds, self.addresses, self.fails = seconds, addresses, fails

    async def run(self, found, node):
        while True:
            with node.lookup():
                await trio.sleep(self.seconds)
                if self.fails:
                    raise OSError
                for address in self.addresses:
                    found(address)


@pytest.mark.parametrize(
    ("sources", "seconds"),
    [
        ([Slow(5)], 5),
        ([Slow(5, fails=True)], 5),
        ([Slow(2), Slow(7)], 7),
        ([Slow(3, "a:7022"), Slow(inf)], 3),
        ([Slow(inf)], LONGEST_WAIT),
    ],
    ids=["answer", "failure", "each source", "a node is reached", "bound"],
)
@once
async def test_a_node_is_ready_only_after_the_first_look_ups(sim, sources, seconds):
    await sim.start("a")
    b = await sim.start("b", discover=sources)
    await trio.sleep(seconds - 0.1)
    assert not b.is_ready
    await until(lambda: b.is_ready, 1)


@once
async def test_a_source_that_marks_no_look_up_may_stay_silent(sim):
    class Silent:
        async def run(self, found, node):
            await trio.sleep_forever()

    b = await sim.start("b", discover=Silent())
    await until(lambda: b.is_ready, 1.6)
