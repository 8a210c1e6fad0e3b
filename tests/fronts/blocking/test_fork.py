"""A forked worker has what its parent has set up on a process node or client."""

import os
import sys
from pathlib import Path

import pytest
import trio

from clusterkit import GenServer, blocking
from clusterkit.blocking.setups import FEW, Setups
from tests.fronts.aio.running import HERE
from tests.integration.nodes import COOKIE, running

PROGRAM = str(Path(__file__).with_name("preloaded.py"))
CASES = ["client", "node", "everything", "unasked"]


@pytest.mark.parametrize("case", CASES)
async def test_a_worker_repeats_what_was_set_up_before_the_fork(case, tmp_path):
    async def tick():
        while True:
            await hub.channels.send("ticks", None)
            await trio.sleep(0.02)

    async with running("hub") as hub, trio.open_nursery() as nursery:
        hub.services.advertise("hub")
        nursery.start_soon(tick)
        ran = await trio.run_process(
            [sys.executable, PROGRAM, case, hub.address, str(tmp_path / "store.db")],
            env={**os.environ, "TEST_COOKIE": COOKIE},
            capture_stderr=True,
            check=False,
        )
        nursery.cancel_scope.cancel()
    assert ran.returncode == 0, ran.stderr.decode()
    assert b"setup_failed" not in ran.stderr


def test_actors_that_have_ended_are_not_remembered():
    node = blocking.process_node("many", **HERE)
    try:
        for _ in range(3 * FEW):
            node.stop(node.start(None, GenServer).name)
        assert len(node._bridge.setups) <= FEW
    finally:
        node.close()


def test_a_setup_that_fails_is_logged_and_the_next_is_made(caplog):
    setups, made = Setups(), []
    setups.add(("actor", "broken"), lambda: 1 / 0)
    setups.add(("actor", "sound"), lambda: made.append(1))
    setups.repeat()
    assert made == [1]
    assert "setup_failed setup='actor broken'" in caplog.text
