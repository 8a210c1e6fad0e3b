"""A cancelled saga's cleanup goes on in another process, and in another release."""

import subprocess
import sys
from pathlib import Path

import trio

from clusterkit import DurableEntity, StepFailed, TaskRun, call, saga
from tests.promises import Promise
from tests.store.nodes import node_with

done = []


class Broadcast(DurableEntity[str], kind="broadcast"):
    @saga(public=True)
    async def send(self, run: TaskRun) -> None:
        try:
            for reader in "abc":
                try:
                    await run.step(reader, self.note, reader)
                    await run.sleep(f"after {reader}", 3600)
                except StepFailed:
                    continue
        finally:
            await run.step("save", self.note, "save")
            await run.until("resumed", lambda: self.state)
            await run.step("remove", self.note, "remove")

    @send.ended
    def ended(self, run: TaskRun) -> None:
        done.append(run.outcome)

    def initial(self) -> str:
        return ""

    async def note(self, what: str) -> None:
        done.append(what)

    @call
    async def cancel(self) -> None:
        await self.send.cancel()

    @call
    def resume(self) -> None:
        self.state = "resumed"


async def wait_for(deed):
    with trio.fail_after(30):
        while deed not in done:
            await trio.sleep(0.02)


async def begin(url, cancels):
    done.clear()
    async with node_with(url, entities=[Broadcast]) as node:
        await node.entity(Broadcast, "news").post(Broadcast.send)
        await wait_for("a")
        if cancels:
            await node.entity(Broadcast, "news").call(Broadcast.cancel)
            await wait_for("save")


async def finish(url, expected):
    done.clear()
    async with node_with(url, entities=[Broadcast]) as node:
        await node.entity(Broadcast, "news").call(Broadcast.cancel)
        await node.entity(Broadcast, "news").call(Broadcast.resume)
        await wait_for("cancelled")
    assert done == expected


async def run_in(release, function, *args):
    paths = [str(release), str(Path(__file__).parents[3])]
    code = f"import sys, trio; sys.path[:0] = {paths}; import {function.__module__} as test"
    code += f"; trio.run(test.{function.__name__}, *{args!r})"
    await trio.run_process([sys.executable, "-c", code], stdin=subprocess.DEVNULL)


@Promise("cancel-runs-finally")
async def test_the_next_host_finishes_the_cleanup(store_url):
    await begin(store_url, cancels=True)
    await finish(store_url, ["remove", "cancelled"])


async def test_a_saga_of_an_old_release_cleans_up(store_url, release_without_cleanups):
    await run_in(release_without_cleanups, begin, str(store_url), False)
    await finish(store_url, ["save", "remove", "cancelled"])


async def test_the_cleanup_goes_on_after_a_rollback(store_url, previous_release):
    await begin(store_url, cancels=True)
    await run_in(previous_release, finish, str(store_url), ["remove", "cancelled"])
