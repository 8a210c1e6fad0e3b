"""A cancelled saga's cleanup goes on in another process, and in another release."""

from contextlib import suppress

import trio

from clusterkit import DurableEntity, Rejected, StepFailed, TaskRun, call, saga
from tests.durable.other_release import run_in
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


class Show(DurableEntity[str], kind="show"):
    @saga(public=True)
    async def film(self, run: TaskRun) -> None:
        async def scene() -> None:
            try:
                await run.step("rent", self.note, "rent")
            finally:
                await run.until("cool", lambda: self.state == "cool", timeout=3600)
                await run.step("remove", self.note, "remove")

        with suppress(ExceptionGroup):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(scene)
                await run.until("rented", lambda: self.state)
                raise Rejected
        await run.step("report", self.note, "report")
        await run.until("resumed", lambda: self.state == "resumed")

    @film.ended
    def ended(self, run: TaskRun) -> None:
        done.append(run.outcome)

    def initial(self) -> str:
        return ""

    async def note(self, what: str) -> None:
        done.append(what)

    @call
    def announce(self, state: str) -> None:
        self.state = state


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


async def fail_beside_cleanup(url, is_awaited):
    done.clear()
    async with node_with(url, entities=[Show]) as node:
        await (show := node.entity(Show, "news")).post(Show.film)
        await wait_for("rent")
        await show.call(Show.announce, "cool" if is_awaited else "rented")
        await wait_for("report")


async def end_show(url):
    done.clear()
    async with node_with(url, entities=[Show]) as node:
        await node.entity(Show, "news").call(Show.announce, "resumed")
        await wait_for("done")
    assert {*done} <= {"report", "done"}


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


async def test_a_cleanup_that_was_interrupted_stays_so(tmp_path, previous_release):
    url = str(tmp_path / "app.db")
    await run_in(previous_release, fail_beside_cleanup, url, False)
    await end_show(url)


async def test_a_rollback_passes_a_cleanup_that_was_awaited(tmp_path, previous_release):
    await fail_beside_cleanup(url := str(tmp_path / "app.db"), is_awaited=True)
    assert done == ["rent", "remove", "report"]
    await run_in(previous_release, end_show, url)
