"""Sagas with a rejected step go on after an upgrade, and after a rollback."""

import subprocess
import sys
from enum import Enum
from pathlib import Path

import pytest
import trio

from clusterkit import DurableEntity, Rejected, TaskRun, Undo, call, saga
from tests.promises import Promise
from tests.store.nodes import node_with

Obstacle = Enum("Obstacle", "STREET")
done = []


class Shipment(DurableEntity[bool], kind="shipment"):
    @saga(public=True, undo=True)
    async def send(self, run: TaskRun) -> None:
        await run.step("charge", self.charge, undo=self.refund)
        try:
            await run.step("ship", self.ship, final=self.key == "final")
        except Rejected:
            done.append("caught")
            await run.until("resumed", lambda: self.state)
            raise

    async def charge(self) -> None:
        done.append("charge")

    async def refund(self, step: Undo[None]) -> None:
        done.append("refund")

    async def ship(self) -> None:
        done.append("ship")
        raise Rejected(Obstacle.STREET, OSError("no route"), 7)

    @call
    def resume(self) -> None:
        self.state = True


async def begin(url, key, last, count):
    """Leave a saga once it has done `last` that often."""
    done.clear()
    async with node_with(url, entities=[Shipment]) as node:
        await node.entity(Shipment, key).post(Shipment.send)
        with trio.fail_after(30):
            while done.count(last) < count:
                await trio.sleep(0.02)


async def finish(url, key):
    done.clear()
    async with node_with(url, entities=[Shipment]) as node:
        shipment = node.entity(Shipment, key).within(30)
        await shipment.call(Shipment.resume)
        with pytest.raises(Rejected) as raised:
            await shipment.result(Shipment.send)
    assert raised.value.args == (Obstacle.STREET, "no route", 7)
    assert [deed for deed in done if deed in ("charge", "refund")] == ["refund"]


async def run_in(release, function, *args):
    paths = [str(release), str(Path(__file__).parents[2])]
    code = f"import sys, trio; sys.path[:0] = {paths}; import {__name__} as test"
    code += f"; trio.run(test.{function.__name__}, *{args!r})"
    await trio.run_process([sys.executable, "-c", code], stdin=subprocess.DEVNULL)


@Promise("rejection-arrives-alike")
@pytest.mark.parametrize("key", ["usual", "final"])
async def test_a_saga_that_an_old_release_has_left_stuck_goes_on(
    store_url, release_without_cleanups, key
):
    # Only a stuck saga tries a rejected step again.
    await run_in(release_without_cleanups, begin, str(store_url), key, "ship", 2)
    await finish(store_url, key)
    assert done.count("ship") == 1


async def test_after_a_rollback_a_stored_member_is_a_member(
    store_url, previous_release
):
    await begin(store_url, "usual", "caught", 1)
    await run_in(previous_release, finish, str(store_url), "usual")
