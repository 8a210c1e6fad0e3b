"""No snapshot shows what `init` has appended to a key without a state, until it is stored."""

import pytest
import trio

from clusterkit import DurableEntity, Log, aio, call, feed
from tests.durable.diaries import activation, host, once
from tests.promises import Promise


class Greets:
    idle = 5
    history = Log(str)

    async def init(self):
        if not self.history.last_number:
            self.say("welcome")

    @feed
    def lines(self):
        return self.history.last_number

    @feed(read_only=True)
    def read_only_lines(self):
        return self.history.last_number

    @feed
    def visits(self):
        return max(self.history.append("visit"), self.history.last_number)

    @feed
    def news(self):
        return None

    @call
    def say(self, line):
        self.history.append(line)
        for each in (self.lines, self.read_only_lines, self.news):
            each.publish(line)

    @call
    def touch(self):
        pass

    @call(read_only=True)
    async def look(self):
        return [self.history.last_number, *(e.value for e in await self.history.read())]


class Chat(Greets, DurableEntity[int], kind="diary"):
    pass


class AioChat(Greets, aio.DurableEntity[int], kind="diary"):
    pass


async def follow(chat, cls, which, shown):
    async with chat.subscribe(getattr(cls, which)) as updates:
        async for update in updates:
            if update.is_snapshot:
                entries = await chat.read(cls.history, before=update.value + 1)
                assert len(entries) == update.value
                shown[:] = [entry.value for entry in entries]
            else:
                shown.append(update.value)


@Promise("feed-shows-only-committed")
@pytest.mark.parametrize(
    ("cls", "which"),
    [
        (Chat, "lines"),
        (Chat, "visits"),
        pytest.param(AioChat, "read_only_lines", marks=pytest.mark.trio_only),
    ],
)
@pytest.mark.parametrize("case", ["call", "post", "no change", "idle", "deleted"])
@once
async def test_a_follower_shows_the_stored_entries(sim, cls, which, case):
    node = await host(sim, cls)
    chat, shown = node.entity(cls, "k"), []
    if case == "deleted":
        await chat.call(cls.say, "old")
        await node.erase(cls, "k")
        await trio.sleep(3 * cls.idle)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(follow, chat, cls, which, shown)
        await trio.sleep(1)
        assert await chat.call(cls.look) == [1, "welcome"]
        await trio.sleep(3 * cls.idle * (case == "idle"))
        assert not shown
        assert not (await node.keys(cls)).items
        if case == "no change":
            await chat.call(cls.touch)
        else:
            await (chat.post if case == "post" else chat.call)(cls.say, "hello")
        await trio.sleep(3)
        assert shown == (["welcome"] if case == "no change" else ["welcome", "hello"])
        assert await chat.call(cls.look) == [len(shown), *shown]
        nursery.cancel_scope.cancel()


@once
async def test_a_feed_that_ignores_the_log_gets_no_second_snapshot(sim):
    chat = (await host(sim, Chat)).entity(Chat, "k")
    async with chat.subscribe(Chat.news) as updates:
        await chat.call(Chat.say, "hello")
        assert [(await anext(updates)).value for _ in range(2)] == [None, "hello"]


@once
async def test_a_feed_of_a_log_that_init_leaves_alone_gets_no_second_snapshot(sim):
    class Drafting(Chat, kind="diary"):
        drafts = Log(str)

        @feed
        def news(self):
            return self.drafts.last_number

    chat = (await host(sim, Drafting)).entity(Drafting, "k")
    async with chat.subscribe(Drafting.news) as updates:
        assert (await anext(updates)).value == 0
        for line in "hello", "again":
            await chat.call(Drafting.say, line)
            assert (await anext(updates)).value == line
            await trio.sleep(1)


@once
async def test_a_report_does_not_call_the_state_committed(sim):
    node = await host(sim, Chat)
    for handler, is_committed in ((Chat.look, False), (Chat.touch, True)):
        await node.entity(Chat, "k").call(handler)
        assert activation(node).encoded_state()[1] is is_committed
