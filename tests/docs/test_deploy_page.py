"""The script of "Starts and shutdowns" gives all workers new code, and no call fails."""

import sys
from collections import Counter
from pathlib import Path

import pytest
import trio

from clusterkit import DurableEntity, call, create_client
from tests.integration.guide_pages import block, replaced
from tests.operation.cli.conftest import home, run  # noqa: F401 - fixtures

SHOP = """
from clusterkit import aio, call

class Cart(aio.DurableEntity[int], kind="cart"):
    @call
    def add(self) -> tuple[int, str, str]:
        self.state += 1
        return self.state, self.node.name, {!r}
"""


class Cart(DurableEntity[int], kind="cart"):
    """What the client knows of the class above."""

    @call
    def add(self) -> tuple[int, str, str]:
        raise NotImplementedError


@pytest.mark.timeout(240)
async def test_workers_restart_one_by_one_under_load(run, home):  # noqa: F811
    code = home / "shop.py"
    code.write_text(SHOP.format("old"))
    command = run(2, "--store", "shop.db", "--entity", "shop:Cart")
    nodes = [words[1] for words in command.ready(2)]
    changes = {
        "$(systemctl show --property MainPID --value shop)": command.popen.pid,
        "7022 7023 7024": " ".join(node.rpartition(":")[2] for node in nodes),
        "cluster-cli": Path(sys.executable).with_name("cluster-cli"),
    }
    script = replaced(block("../reference/starts-and-shutdowns.md", "bash"), changes)
    totals, answered_by = Counter(), {}

    async def buy(key):
        while True:
            total, worker, version = await client.entity(Cart, key).call(Cart.add)
            totals[key] += 1
            assert total == totals[key]
            answered_by[key] = worker, version
            await trio.sleep(0.05)

    async def served_by(*expected):
        answered_by.clear()
        while len(answered_by) < 20 or set(answered_by.values()) != set(expected):
            await trio.sleep(0.05)

    async with (
        create_client("web", nodes=nodes) as client,
        trio.open_nursery() as load,
    ):
        for key in range(20):
            load.start_soon(buy, key)
        await served_by(("foo", "old"), ("foo.2", "old"))
        code.write_text("raise ImportError('a bad deploy')")
        async with trio.open_nursery() as deploy:
            deploy.start_soon(trio.run_process, ["sh", "-c", script])
            failed = await trio.to_thread.run_sync(
                command.logged,
                r"worker_ended worker=(\S+) status=2",
                abandon_on_cancel=True,
            )
            (other,) = {"foo", "foo.2"} - {failed[1]}
            await served_by((other, "old"))
            code.write_text(SHOP.format("mended"))
        await served_by(("foo", "mended"), ("foo.2", "mended"))
        load.cancel_scope.cancel()
