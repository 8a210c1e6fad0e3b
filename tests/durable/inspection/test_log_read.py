"""`ref.read`: pages of a log from outside, with guards, deploys and faults, on all fronts."""

from datetime import UTC

import pytest
import trio

from clusterkit import (
    Config,
    DurableEntity,
    GenServer,
    Log,
    Middleware,
    Rejected,
    aio,
    blocking,
    call,
)
from clusterkit.errors import (
    BadArguments,
    ClusterError,
    ConfigError,
    DecodeError,
    MessageTooLarge,
    NewerState,
    NoSuchHandler,
)
from clusterkit.inspection.requester import Requester
from clusterkit.inspection.search_operations import REPLY_BYTES, ROW_BYTES
from clusterkit.inspection.sender import ask
from tests.durable.inspection.chats import Chat, Line, texts
from tests.durable.inspection.order_hosts import host
from tests.durable.inspection.orders import client_of
from tests.fronts.aio.running import COOKIE, HERE, on_asyncio
from tests.marks import few_seeds
from tests.store.nodes import node_with


class Reader(aio.DurableEntity[int], kind="reader"):
    @call
    async def quote(self):
        return await texts(self.node.entity(Chat, "ann"), limit=1)


async def numbers(ref, **page):
    return [entry.number for entry in await ref.read(Chat.history, **page)]


@few_seeds
async def test_a_client_reads_pages_and_starts_no_entity(sim):
    await (await host(sim, cls=Chat)).call("chat/ann", "say", *"abcdef")
    node = await sim.restart("a")
    async with client_of(sim, node) as client:
        ann = client.entity(Chat, "ann")
        [last] = await ann.read(Chat.history, limit=1)
        assert (last.number, last.value, last.at.tzinfo) == (6, Line("f"), UTC)
        assert await texts(ann) == "abcdef"
        assert await texts(ann, before=5, limit=2) == "cd"
        assert await texts(ann, after=0, limit=2) == "ab"
        assert await texts(ann, after=2, before=5) == "cd"
        assert await texts(ann, after=6) == await texts(ann, before=1) == ""
        assert await texts(client.entity(Chat, "nobody")) == ""
    assert node.statistics().entities[0].started == 0


async def test_a_page_has_what_was_answered_and_nothing_else(store_url):
    async with node_with(store_url, entities=[Chat]) as node:
        ann = node.entity(Chat, "ann")
        assert await texts(ann) == ""
        for text in "abc":
            await ann.call(Chat.say, text)
            assert await texts(ann, limit=1) == text
        await ann.call(Chat.forget, 3)
        assert await texts(ann, after=0) == "c"
        await ann.call(Chat.remove)
        assert await texts(ann) == ""


@few_seeds
async def test_a_read_neither_waits_for_a_turn_nor_sees_it(sim):
    ann = (await host(sim, cls=Chat)).entity(Chat, "ann")
    await ann.call(Chat.say, "a")

    async def hesitate():
        with pytest.raises(Rejected):
            await ann.call(Chat.hesitate)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(hesitate)
        await trio.sleep(0.5)
        assert await texts(ann.within(1)) == "a"


@few_seeds
async def test_another_host_answers_for_an_owner_that_has_crashed(sim):
    a, _ = await host(sim, cls=Chat), await host(sim, "b", cls=Chat)
    await a.call("chat/ann", "say", "a")
    [owner] = [n for n in "ab" if sim.nodes[n].statistics().entities[0].started]
    other = sim.nodes["b" if owner == "a" else "a"]
    await sim.crash(owner)
    assert await texts(other.entity(Chat, "ann").within(0.5)) == "a"


@few_seeds
async def test_a_guard_can_refuse_one_entity(sim):
    seen = []

    class Guard(Middleware):
        def incoming(self, message):
            if message.event == "inspect:read_log":
                seen.append((message.actor, message.role))
                if message.actor == "chat/bob":
                    raise Rejected("private")
            yield

    config = Config(show_values=False)
    node = await host(sim, cls=Chat, middleware=[Guard()], config=config)
    await node.call("chat/ann", "say", "a")
    async with client_of(sim, node) as client:
        assert await texts(client.entity(Chat, "ann")) == "a"
        assert seen == [("chat", "client"), ("chat/ann", "client")]
        with pytest.raises(Rejected, match="private"):
            await texts(client.entity(Chat, "bob"))
    tool = Requester("cli", "tool", {})
    with pytest.raises(Rejected, match="show_values"):
        await ask(node._runtime, "read_log", "chat/ann", PAGE, requester=tool)


PAGE = {"log": "history", "after": None, "before": None, "limit": 1, "room": 10_000}


@few_seeds
async def test_a_page_fits_into_a_message_and_leaves_no_gap(sim):
    node = await host(sim, cls=Chat)
    await node.call("chat/ann", "say", *["x" * 40_000] * 5, "x" * 200_000)
    async with client_of(sim, node, config=Config(max_message=100_000)) as client:
        ann = client.entity(Chat, "ann")
        assert await numbers(ann, before=6) == [4, 5]
        assert await numbers(ann, after=0) == [1, 2]
        assert await numbers(ann, after=4) == [5]
        with pytest.raises(MessageTooLarge, match="entry 6 of history of chat/ann"):
            await ann.read(Chat.history)


@few_seeds
async def test_an_entry_may_fill_the_room_of_an_answer(sim):
    node = await host(sim, cls=Chat)
    await node.call("chat/ann", "say", "a")
    data = b'{"version":1,"state":{"text":"a"}}'
    room = REPLY_BYTES + ROW_BYTES + len(data)
    answer = await ask(node._runtime, "read_log", "chat/ann", PAGE | {"room": room})
    assert [row[::2] for row in answer["rows"]] == [[1, data]]
    with pytest.raises(MessageTooLarge, match=r"entry 1 of .* has 34 bytes"):
        await ask(node._runtime, "read_log", "chat/ann", PAGE | {"room": room - 1})


@few_seeds
async def test_wrong_arguments_are_explained(sim):
    node = await host(sim, cls=Chat)
    ann = node.entity(Chat, "ann")
    for wrong in {"limit": 1_000_000}, {"limit": 0}, {"after": -1}, {"before": "5"}:
        with pytest.raises(ConfigError, match=next(iter(wrong))):
            await ann.read(Chat.history, **wrong)
        with pytest.raises(ConfigError, match=next(iter(wrong))):
            await ask(node._runtime, "read_log", "chat/ann", PAGE | wrong)
    for wrong in {"log": []}, {"room": None}:
        with pytest.raises(BadArguments):
            await ask(node._runtime, "read_log", "chat/ann", PAGE | wrong)
    with pytest.raises(TypeError, match=r"as in Chat\.history"):
        await ann.read("history")
    with pytest.raises(ConfigError, match="plain is no entity"):
        await node.ref(GenServer, "plain").read(Chat.history)


class Renamed(DurableEntity[int], kind="chat"):
    lines = Log(Line)


class Newer(Chat):
    history = Log(Line, version=2, migrate=lambda old, _: {"text": old["text"].upper()})


@few_seeds
async def test_a_host_whose_class_lacks_the_log_is_passed_over(sim):
    a = await host(sim, cls=Renamed)
    with pytest.raises(NoSuchHandler, match="Renamed on a has no log 'history'"):
        await texts(a.entity(Chat, "ann"))
    await host(sim, "b", cls=Chat)
    assert await texts(a.entity(Chat, "ann")) == ""


@few_seeds
async def test_a_renamed_log_does_not_pass_for_an_empty_one(sim):
    await (await host(sim, cls=Chat)).call("chat/ann", "say", "a")
    await sim.stop("a")
    b = await sim.start("b", entities=[Renamed], store="db")
    with pytest.raises(DecodeError, match="history"):
        await b.entity(Renamed, "ann").read(Renamed.lines)


@few_seeds
async def test_the_caller_migrates_entries_and_refuses_newer_ones(sim):
    a = await host(sim, cls=Chat)
    await a.call("chat/ann", "say", "a")
    [entry] = await a.entity(Newer, "ann").read(Newer.history)
    assert entry.value == Line("A")
    await sim.stop("a")
    b = await sim.start("b", entities=[Newer], store="db")
    await b.call("chat/ann", "say", "b")
    with pytest.raises(NewerState):
        await texts(b.entity(Chat, "ann"))


@few_seeds
async def test_a_handler_on_asyncio_reads_in_the_simulator(sim):
    node = await sim.start("a", entities=[Chat, Reader], store="db")
    await node.call("chat/ann", "say", "a", "b")
    assert await node.call("reader/r", "quote") == "b"


@pytest.mark.parametrize("run_in", ["thread", "loop"])
@on_asyncio
async def test_on_asyncio(sqlite_url, run_in):
    options = {"entities": [Chat], "store": sqlite_url, "run_in": run_in}
    async with (
        aio.create_cluster("a", **HERE, **options) as node,
        aio.create_client(
            "web", nodes=[node.address], cookie=COOKIE, run_in=run_in
        ) as client,
    ):
        await node.call("chat/ann", "say", *"abc")
        for front in node, client:
            assert await texts(front.entity(Chat, "ann"), before=3, limit=1) == "b"


def test_in_threads(sqlite_url):
    with (
        blocking.create_cluster("a", **HERE, entities=[Chat], store=sqlite_url) as node,
        blocking.create_client("web", nodes=[node.address], cookie=COOKIE) as client,
    ):
        node.call("chat/ann", "say", *"abc")
        for front in node, client:
            ann = front.entity(Chat, "ann")
            [entry] = ann.within(60).read(Chat.history, after=1, limit=1)
            assert entry.value == Line("b")
            with pytest.raises(ClusterError, match="in another thread"):
                ann.to_send().read(Chat.history)
