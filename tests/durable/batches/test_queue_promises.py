"""The promises of pauses and priorities, on a real host with each kind of store."""

from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

from clusterkit import DurableEntity, Limit, call, create_cluster, saga
from clusterkit.errors import Rejected, RemoteFault
from tests.durable.shared_commits import in_one_commit
from tests.promises import Promise
from tests.store.nodes import node_with
from tests.waiting import TIMEOUT, until

MAIL = Limit("mail", concurrency=1)


class Mailer:
    """Each mail has an entity. Its name has the tenant, and a `!` for each level of priority."""

    def __init__(self):
        self.sent, self.held, self.node = [], set(), None
        mailer = self

        class Mail(DurableEntity[bool], kind="mail"):
            @saga(public=True)
            async def send(self, run) -> None:
                options = {"limit": MAIL[self.key[0]], "priority": self.key.count("!")}
                await run.step("send", mailer.send, self.key, **options)

            @call
            async def switch(self, pauses: bool, ending: str) -> None:
                self.state = pauses
                change = self.node.pause_limit if pauses else self.node.resume_limit
                await change(MAIL[self.key])
                if ending != "returns":
                    raise Rejected if ending == "rejects" else ValueError

            @call
            def is_paused(self) -> bool:
                return self.state

        self.cls = Mail

    async def send(self, name: str) -> None:
        self.sent.append(name)
        await until(lambda: name not in self.held)

    @asynccontextmanager
    async def running(self, store):
        options = {"entities": [self.cls], "store": store}
        async with create_cluster("a", port=0, cookie="c", **options) as self.node:
            yield self

    async def post(self, names):
        """Let each step begin or get its place, before the next one asks."""
        for name in names.split():
            before = await self.node.limit_usage(MAIL)
            await self.node.entity(self.cls, name).post(self.cls.send)
            await self.until_usage(
                lambda now, n=name, b=before: now.waiting > b.waiting or n in self.sent
            )

    async def hold_the_slot(self):
        self.held.add("holder")
        await self.post("holder")

    async def drain(self, *, waiting=0):
        """Free the slot, and return all mails that are sent until only `waiting` are left."""
        self.held.clear()
        await self.until_usage(lambda now: not now.running and now.waiting <= waiting)
        return " ".join(self.sent)

    async def until_usage(self, holds):
        with trio.fail_after(TIMEOUT):
            while not holds(await self.node.limit_usage(MAIL)):
                await trio.sleep(0.005)


@Promise("pause-stops-slots")
@pytest.mark.parametrize("target", [MAIL, MAIL["a"]], ids=["limit", "key"])
async def test_a_pause_holds_steps_that_wait_and_later_ones(store_url, target):
    async with Mailer().running(store_url) as mailer:
        await mailer.hold_the_slot()
        await mailer.post("a3 a1")
        await mailer.node.pause_limit(target)
        assert await mailer.drain(waiting=2) == "holder"
        await mailer.post("a2")
        await mailer.node.resume_limit(MAIL if target.key else MAIL["a"])
        await mailer.post("a0")
        assert await mailer.drain(waiting=4) == "holder"
        await mailer.node.resume_limit(target)
        assert await mailer.drain() == "holder a3 a1 a2 a0"


@Promise("pause-commits-with-state")
async def test_only_a_turn_that_returns_pauses_or_resumes(store_url):
    async def state_and_pause():
        usage = await mailer.node.limit_usage(MAIL["a"])
        return await mailer.node.call("mail/a", "is_paused"), usage.paused

    async with Mailer().running(store_url) as mailer:
        for pauses in True, False:
            for ending, error in ("rejects", Rejected), ("crashes", RemoteFault):
                with pytest.raises(error):
                    await mailer.node.call("mail/a", "switch", pauses, ending)
                assert await state_and_pause() == (not pauses, not pauses)
            await mailer.node.call("mail/a", "switch", pauses, "returns")
            assert await state_and_pause() == (pauses, pauses)


class Switchboard(DurableEntity[dict[str, str]], kind="switchboard"):
    @call
    async def do(self, action: str, tenant: str) -> None:
        self.state[tenant] = action
        if action == "pause":
            await self.node.pause_limit(MAIL[tenant])
        elif action == "resume":
            await self.node.resume_limit(MAIL[tenant])

    @call
    def paused(self) -> str:
        return "".join(sorted(t for t, last in self.state.items() if last == "pause"))


@Promise("pause-commits-with-state")
async def test_each_pause_and_resume_of_a_shared_commit_counts(store_url):
    rounds = [
        (["pause a", "write x"], "a"),
        (["resume a", "write y"], ""),
        (["write z", "pause a", "pause b"], "ab"),
        (["resume a", "pause c", "pause a", "resume c"], "ab"),
    ]
    async with node_with(store_url, entities=[Switchboard]) as node:
        ref = node.entity(Switchboard, "k")
        do = partial(ref.call, Switchboard.do)
        for n, (steps, paused) in enumerate(rounds):
            calls = [partial(do, *step.split()) for step in steps]
            await in_one_commit(*calls, behind=partial(do, "write", str(n)))
            found = [t for t in "abc" if (await node.limit_usage(MAIL[t])).paused]
            assert await ref.call(Switchboard.paused) == "".join(found) == paused


@Promise("priorities-share-key-turn")
@Promise("highest-priority-first")
@Promise("limit-is-fair")
async def test_urgent_steps_pass_long_lines_unless_they_are_paused(store_url):
    async with Mailer().running(store_url) as mailer:
        await mailer.node.pause_limit(MAIL["p"])
        await mailer.hold_the_slot()
        await mailer.post("p!!! a1 a2 a3 b c d a!2 a!1 e! f!! g!!!")
        sent = await mailer.drain(waiting=1)
        assert sent == "holder g!!! f!! a!2 e! a!1 b c d a1 a2 a3"
