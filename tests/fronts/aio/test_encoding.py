"""What another thread sends is encoded once, and decoded only by its receiver."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import dataclass

import pytest

from clusterkit import (
    Config,
    DurableEntity,
    Entity,
    GenServer,
    aio,
    call,
    cast,
    register,
    stream,
)
from clusterkit.errors import (
    BadArguments,
    DecodeError,
    EncodeError,
    MessageTooLarge,
    NotSaved,
)
from clusterkit.values.classes import registration
from tests.durable.tills import Money, script

from .running import COOKIE, HERE, Gate, Store, in_thread_and_loop, on_asyncio

built = []


@register
@dataclass
class Crate:
    items: list

    def __post_init__(self):
        built.append(self)


class Rotten:
    pass


def refuse(_):
    raise ValueError("it is rotten")


register(Rotten, encode=lambda _: None, decode=refuse)


class Keeping:
    kept = None

    @call
    def keep(self, value):
        self.kept = value

    @cast
    def note(self, value):
        self.kept = value

    @call
    def read(self):
        return self.kept

    @call
    def items(self):
        return self.kept.items

    @stream
    async def swap(self, messages):
        async for message in messages:
            await messages.send(self.kept)
            self.kept = message
        return self.kept


class Keeper(Keeping, GenServer):
    pass


class Keyed(Keeping, Entity):
    pass


class Depot(DurableEntity[Money], kind="depot"):
    @call
    def count(self, crate, more=0):
        return len(crate.items) + more


@asynccontextmanager
async def hub_and_client(config=None):
    options = {"actors": {"keeper": Keeper}, "entities": {"keyed": Keyed}}
    async with (
        aio.create_cluster("hub", **HERE, **options, config=config) as hub,
        aio.create_client("web", nodes=[hub.address], cookie=COOKIE) as client,
    ):
        await client.call("keeper", "read")
        yield hub, client


@pytest.fixture
def work(monkeypatch):
    """Return what counts how often a `Crate` was encoded and decoded since last."""
    encoded, parts = [], registration.instance_parts

    def counting(value, **options):
        if options and type(value) is Crate:  # without options it is only checked
            encoded.append(1)
        return parts(value, **options)

    def since():
        counts = len(encoded), len(built)
        encoded.clear()
        built.clear()
        return counts

    monkeypatch.setattr(registration, "instance_parts", counting)
    return since


@on_asyncio
async def test_a_message_is_encoded_once_and_decoded_once(work):
    async def send(front, verb, target, crate):
        if verb == "multi_call":
            (answer,) = await front.multi_call(["hub"], target, "keep", crate)
            assert answer.ok
        elif verb == "blocking":
            await asyncio.to_thread(front.blocking.cast, target, "note", crate)
        else:
            event = "keep" if verb == "call" else "note"
            await getattr(front, verb)(target, event, value=crate)

    ways = [(v, t) for v in ("call", "cast", "blocking") for t in ("keeper", "keyed/k")]
    async with hub_and_client() as fronts:
        for front in fronts:
            for verb, target in [*ways, ("multi_call", "keeper")]:
                crate = Crate([verb])
                work()
                await send(front, verb, target, crate)
                crate.items.append("too late")
                assert await front.call(target, "items") == [verb]
                assert work() == (1, 1), (front, verb, target)


@in_thread_and_loop
@on_asyncio
async def test_each_try_of_a_durable_call_sends_the_same_bytes(work, tmp_path):
    options = {"entities": [Depot], "store": tmp_path / "depots.db"}
    async with (
        aio.create_cluster("hub", **HERE, **options) as hub,
        aio.create_client("web", nodes=[hub.address], cookie=COOKIE) as client,
    ):
        depot, crate = client.entity(Depot, "k"), Crate(["tea"])
        await depot.call(Depot.count, crate)
        heads = script(hub._target, NotSaved("lost"), None)
        work()
        assert await depot.call(Depot.count, crate, more=1) == 2
        assert [head.is_repeat for head in heads] == [False, True]
        assert work() == (1, 2)


@on_asyncio
async def test_answers_and_messages_of_streams_are_copied_once(work):
    async with hub_and_client() as fronts:
        for front in fronts:
            await front.call("keeper", "keep", Crate([1]))
            work()
            (await front.call("keeper", "read")).items.clear()
            (answer,) = await front.multi_call(["hub"], "keeper", "read")
            answer.value.items.clear()
            assert work() == (2, 2)
            crate = Crate([2])
            work()
            async with front.stream("keeper", "swap") as swap:
                await swap.send(crate)
                crate.items.clear()
                assert (await anext(swap)).items == [1]
                (await swap.finish()).items.clear()
            assert work() == (3, 3)
            assert await front.call("keeper", "items") == [2]


@on_asyncio
async def test_a_reference_to_the_connected_node_arrives_with_its_name():
    async with hub_and_client() as (hub, client):
        ref, named = client.ref(Keeper, "keeper"), hub.ref(Keeper, "keeper")
        for send in (ref.call, ref.cast):
            await send(
                Keeper.keep if send == ref.call else Keeper.note, [ref, send.__name__]
            )
            assert await ref.call(Keeper.read) == [named, send.__name__]
        async with client.stream("keeper", "swap") as swap:
            await swap.send({"ref": ref})
            assert await swap.finish() == {"ref": named}


@on_asyncio
async def test_what_cannot_travel_raises_in_the_caller():
    rotten = Rotten()
    async with hub_and_client(Config(max_message=70_000)) as (hub, client):
        for send, event in ((hub.call, "keep"), (hub.cast, "note")):
            with pytest.raises(DecodeError, match="it is rotten"):
                await send("keeper", event, rotten)
        with pytest.raises(BadArguments, match="it is rotten"):
            await client.call("keeper", "keep", rotten)
        for send, event in ((client.call, "keep"), (client.cast, "note")):
            with pytest.raises(EncodeError, match=r"args\[0\]\[0\]"):
                await send("keeper", event, [object()])
            with pytest.raises(MessageTooLarge, match="70000"):
                await send("keeper", event, [b"x" * 70_000])
        (answer,) = await client.multi_call(["hub"], "keeper", "keep", [object()])
        assert isinstance(answer.error, EncodeError)
        assert await client.call("keeper", "read") is None


@on_asyncio
async def test_casts_do_not_wait_for_a_held_thread_and_precede_the_end():
    with Gate() as gate:
        store = Store(gate)
        async with aio.create_cluster("a", **HERE, actors={"store": store}) as node:
            held = asyncio.create_task(node.call("store", "hold"))
            await asyncio.to_thread(gate.reached.wait)
            await node.cast("store", "note", 1)
            await asyncio.to_thread(node.blocking.cast, "store", "note", 2)
            assert store.values == {}
            gate.__exit__()
            await held
            for n in range(3, 400):
                await node.cast("store", "note", n)
        assert list(store.values) == list(range(1, 400))
