"""No message is lost, repeated or reordered despite random connection faults."""

from __future__ import annotations

import json
import os
from collections import Counter
from functools import partial
from pathlib import Path

import pytest
import trio

from tests.waiting import until

from .chaos import KINDS, Frames, chaotic, plan
from .nodes import running
from .processes import process
from .traffic import CONFIG, Receiver, Sender, waits

MESSAGES, FAULTS, REACH = 3_000, 10, 200_000
PROGRAM = Path(__file__).with_name("traffic_program.py")
MANY = int(os.environ.get("CLUSTERKIT_TEST_CHAOS", "5000"))
"""Messages in each direction for the long test."""


async def test_no_message_is_lost_despite_random_faults(sim_seed):
    async with chaotic(plan(sim_seed, FAULTS, REACH)) as chaos:
        to_a, to_b = chaos.wires
        actors = {"receiver": partial(Receiver, sim_seed)}
        start = partial(running, config=CONFIG, actors=actors)
        async with (
            start("b", advertise=f"127.0.0.1:{to_b.port}") as b,
            start("a", advertise=f"127.0.0.1:{to_a.port}") as a,
        ):
            to_a.target, to_b.target = a.port, b.port
            await a.kernel.connect(b.address)
            await converse(chaos, a, b, sim_seed)


async def converse(chaos, a, b, seed):
    senders = [
        Sender(node, peer.name, MESSAGES, seed, lambda: chaos.left)
        for node, peer in ((a, b), (b, a))
    ]
    async with trio.open_nursery() as nursery:
        for sender in senders:
            nursery.start_soon(sender.run)
    for node, sender in zip((b, a), senders, strict=True):
        receiver = node._runtime.local("receiver").server
        await until(lambda e=receiver, t=sender: e.faults or e.received == t.sent)
        assert receiver.faults == [], seed
        assert node.statistics().undelivered == {}, seed
    assert a.kernel.links()[0].reconnects >= FAULTS // 2


@pytest.mark.timeout(300 + MANY // 100)
async def test_no_message_is_lost_between_two_processes_in_the_long_form(sim_seed):
    """Run it with `-s` to see how long the outages were."""
    cuts = max(FAULTS, MANY // 2000)  # 50 in 100,000
    async with chaotic(plan(sim_seed, cuts * 5 // 4, MANY * 800 // cuts)) as chaos:
        to_a, to_b = chaos.wires
        start = partial(process, program=PROGRAM)
        async with (
            start("a", to_a.port, MANY, sim_seed) as a,
            start("b", to_b.port, MANY, sim_seed) as b,
        ):
            to_a.target, to_b.target = a.port, b.port
            reports = await drive(chaos, a, b)
    for report in reports:
        assert report["faults"] == [], sim_seed
        assert report["undelivered"] == report["refused"] == {}, sim_seed
    assert sum(fault.kind != "stall" for fault in chaos.done) >= cuts
    print_report(chaos, reports)


async def drive(chaos, a, b):
    """Let two programs exchange messages during the plan; return their reports."""
    to_a, to_b = chaos.wires
    await a.write_line(f"b@127.0.0.1:{to_b.port}")
    await b.write_line(f"a@127.0.0.1:{to_a.port}")
    await until(lambda: not chaos.left, 300 + MANY // 100)
    for node in (a, b):
        await node.write_line("enough")
    sent = [await node.read_line() for node in (a, b)]
    for node, text in zip((b, a), sent, strict=True):
        await node.write_line(text)
    return [json.loads(await node.read_line()) for node in (a, b)]


def print_report(chaos, reports):
    received = [sum(report["received"].values()) for report in reports]
    lasted = waits(
        [span for report in reports for span in report["spans"]], chaos.healed
    )
    kinds = Counter(fault.kind for fault in chaos.done)
    reasons = sum((Counter(report["reasons"]) for report in reports), Counter())
    print(
        f"\n{received[0]:,} and {received[1]:,} messages, "
        "none lost, repeated or reordered"
    )
    print(f"faults: {dict(kinds)}\nlinks went down: {dict(reasons)}")
    print(
        f"{len(lasted)} outages: p50 {lasted[len(lasted) // 2] * 1000:.0f} ms, "
        f"p99 {lasted[int(len(lasted) * 0.99)] * 1000:.0f} ms, "
        f"longest {lasted[-1] * 1000:.0f} ms (500 must, 100 aim)"
    )


def test_a_plan_depends_only_on_its_seed():
    assert plan(1, 20, 1000) == plan(1, 20, 1000) != plan(2, 20, 1000)
    assert {fault.kind for fault in plan(1, len(KINDS), 1000)} == KINDS.keys()


@pytest.mark.parametrize("size", [1, 3, 7, 100])
def test_frame_boundaries_are_found_in_any_pieces(size):
    lengths = [0, 5, 200, 1, 40]
    data = b"".join(n.to_bytes(4, "big") + bytes(n) for n in lengths)
    frames, found = Frames(), []
    for at in range(0, len(data), size):
        found += frames.feed(data[at : at + size])
    ends = [sum(lengths[: n + 1]) + 4 * (n + 1) for n in range(len(lengths))]
    assert found == list(zip([0, *ends], ends, strict=False))
    assert frames.real
