"""The inbox of "Background jobs" strands no message, whenever that arrives."""

import asyncio  # noqa: TID251 - the example runs on it
from functools import partial
from pathlib import Path
from runpy import run_path

import trio

from clusterkit import Rejected
from clusterkit.testing import simulated

EXAMPLE = run_path(str(Path(__file__).parents[2] / "docs/examples/inbox.py"))
Inbox = EXAMPLE["Inbox"]


@simulated(seeds=[0, 1])
async def test_a_message_is_sent_wherever_it_meets_the_end_of_a_run(sim):
    sent, expected = {}, []

    async def send(text, key):
        await asyncio.sleep(0.01)
        sent[key] = text
        if text == "first 3":
            raise Rejected
        return text.upper()

    node = await sim.start("a", entities=[partial(Inbox, send)], store="app.db")
    for gap in range(30):
        for text in f"first {gap}", f"second {gap}":
            await node.entity(Inbox, "k").post(Inbox.forward, text)
            expected.append(text)
            await trio.sleep(gap / 1000)
        if sim.rng.random() < 0.2:
            await sim.crash("a")
            node = await sim.restart("a")
        with trio.fail_after(60):
            while len(sent) < len(expected):
                await trio.sleep(0.1)
    assert list(sent.values()) == expected
    assert await EXAMPLE["receipt_for"](node.entity(Inbox, "k"), "last") == "LAST"
