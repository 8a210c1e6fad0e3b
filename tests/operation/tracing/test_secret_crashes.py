"""The text of a secret handler's crash gets out by no way."""

import logging
import traceback
from collections.abc import AsyncIterator
from dataclasses import make_dataclass
from enum import Enum
from functools import partial

import pytest
import trio
import trio.lowlevel

from clusterkit import (
    Config,
    DurableEntity,
    Entity,
    GenServer,
    Middleware,
    Rejected,
    Supervisor,
    blocking,
    call,
    cast,
    create_cluster,
    feed,
    stream,
    task,
)
from clusterkit.errors import BadArguments, ChildGaveUp, ClusterError, RemoteFault
from clusterkit.inspection import rows
from clusterkit.inspection.operations import OPERATIONS, Operation
from clusterkit.json_logs import JsonFormatter
from clusterkit.node.overview.overview import overview_of
from clusterkit.testing import simulated
from tests.durable.inspection.repairs import request
from tests.fronts.aio.running import HERE
from tests.fronts.web.dashboard.pages import Page
from tests.promises import Promise
from tests.sim.rings import until
from tests.waiting import eventually

scenario = simulated(seeds=[0])

CARD = " ".join(["4242"] * 4)


class Declined(Exception):
    pass


def decline():
    """Raise an error with the card in its text, its note and its cause."""
    try:
        int(CARD)
    except ValueError as cause:
        error = Declined(CARD)
        error.add_note(CARD)
        raise error from cause


class Brand(Enum):
    VISA = "visa"


class Guard(Middleware):
    def incoming(self, message):
        if message.event == "guarded":
            decline()


class Handlers:
    __clusterkit_secret__ = True

    @call
    def plain(self):
        decline()

    @call
    async def waiting(self):
        decline()

    @call
    def grouped(self):
        raise ExceptionGroup(CARD, [Declined(CARD)])

    @call
    def misfit(self, brand: Brand, cents: dict[str, int]):
        raise TypeError(CARD)

    @call
    def guarded(self): ...

    @cast
    def told(self):
        decline()

    @feed
    def news(self) -> int:
        decline()

    @call
    def set_timer(self):
        self.send_after(0, "now")

    def handle_info(self, message):
        decline()

    @call
    async def start_task(self):
        await self.work.start()

    @task
    async def work(self, run):
        decline()

    @call
    async def start_turn(self):
        await self.change.start()

    @task
    async def change(self, run):
        async with run.turn():
            decline()


class Concurrent(Handlers):
    @call(concurrent=True)
    async def beside(self):
        decline()

    @stream
    async def rows(self) -> AsyncIterator[int]:
        yield 1
        decline()


class Till(Concurrent, GenServer):
    intensity = 0, 1.0

    async def terminate(self, reason):
        decline()


class Cart(Concurrent, Entity, kind="cart"):
    @call
    async def set_reminder(self):
        await self.remind("due", after=0)

    async def handle_reminder(self, reminder):
        decline()


class Wallet(Handlers, DurableEntity[int], kind="wallet"):
    set_reminder, handle_reminder = Cart.set_reminder, Cart.handle_reminder

    @call
    async def send_post(self):
        await self.node.entity(Wallet, self.key).post(Wallet.plain)

    @call
    async def start_saga(self):
        await self.pay.start()

    @task(durable=True)
    async def pay(self, run):
        await run.step("charge", self.charge, tries=1)

    async def charge(self) -> None:
        decline()


class Unborn(Entity, kind="unborn"):
    __clusterkit_secret__ = True

    async def init(self):
        decline()

    @call
    def plain(self): ...


class Undumpable(Entity, kind="undumpable"):
    __clusterkit_secret__ = True

    @call
    def plain(self): ...

    def dump(self):
        decline()

    def load(self, value): ...


class Stillborn(GenServer):
    __clusterkit_secret__ = True

    async def init(self):
        decline()


class Shop(Supervisor):
    """Has no secrets of its own."""

    async def init(self):
        await self.start_child("child", Till)

    @call
    async def open(self):
        await self.start_child("stillborn", Stillborn)


KINDS = {"cart": Cart, "wallet": Wallet, "unborn": Unborn, "undumpable": Undumpable}


class Observer(GenServer):
    def __init__(self, seen):
        self.seen = seen

    @call
    def follow(self, name):
        self.monitor(name)

    def handle_info(self, message):
        self.seen.append(repr(message))


OF_ALL = [
    *("plain", "waiting", "grouped", "misfit", "guarded", "told"),
    *("news", "set_timer", "start_task", "start_turn"),
]
PLACES = [
    *((f"till-{way}", way) for way in (*OF_ALL, "beside", "rows")),
    *((f"cart/{way}", way) for way in (*OF_ALL, "beside", "rows", "set_reminder")),
    *((f"wallet/{way}", way) for way in (*OF_ALL, "set_reminder", "send_post")),
    *(("wallet/saga", "start_saga"), ("unborn/1", "plain"), ("undumpable/1", "plain")),
    *(("shop", "open"), ("child", "plain")),
]


async def crash(ref, cls, way):
    if way == "told":
        await ref.cast(cls.told)
    elif way == "rows":
        async with ref.stream(cls.rows) as items:
            async for _ in items:
                pass
    elif way == "news":
        async with ref.subscribe(cls.news):
            pass
    elif way == "misfit":
        await ref.call(cls.misfit, CARD, {CARD: ""})
    else:
        await ref.call(getattr(cls, way))


def all_of(record):
    """Return what any handler of the log could take from a record."""
    texts = [JsonFormatter().format(record), logging.Formatter().format(record)]
    return " ".join([*texts, repr(vars(record))])


@Promise("secret-crash-has-no-text")
@pytest.mark.parametrize("caller", ["a", "b"])
async def test_no_way_lets_the_text_out(caller, tmp_path, caplog, traces):
    caplog.set_level(logging.DEBUG, "clusterkit")
    seen = []
    actors = {name: Till for name, _ in PLACES if name.startswith("till")}
    options = {"entities": KINDS, "store": tmp_path / "app.db", **HERE}
    async with (
        create_cluster(
            "a",
            actors=actors | {"shop": Shop},
            middleware=[*traces.middleware, Guard()],
            **options,
        ) as a,
        create_cluster("b", **HERE) as b,
        a.events() as events,
        trio.open_nursery() as nursery,
    ):

        async def note_events():
            async for event in events:
                seen.append(repr(event))

        def is_reported(texts, records):
            later = [*seen[texts:], *map(all_of, caplog.records[records:])]
            return any("Declined" in one or "TypeError" in one for one in later)

        nursery.start_soon(note_events)
        await b.meet(a.address)
        await eventually(lambda: b._runtime.router.owner("wallet/1"))
        node = a if caller == "a" else b
        observer = await node.start("observer", Observer, seen)
        await observer.call(Observer.follow, "till-plain@a")
        for name, way in PLACES:
            kind, _, key = name.partition("/")
            cls = KINDS.get(kind, Shop if name == "shop" else Till)
            ref = node.entity(cls, key) if key else node.ref(cls, name, at="a")
            before = len(seen), len(caplog.records)
            try:
                await crash(ref, cls, way)
            except ClusterError as error:
                seen += [*traceback.format_exception(error), repr(vars(error))]

            await eventually(partial(is_reported, *before))
        seen += [await Page(a).html(), repr(await overview_of(a).snapshot())]
        nursery.cancel_scope.cancel()

    logged = {getattr(record, "event", "") for record in caplog.records}
    assert logged >= {
        "actor_crashed",
        "actor_gave_up",
        "task_failed",
        "snapshot_failed",
    }
    # An error tracker would upload the variables of these errors' frames.
    assert {r.exc_info[0] for r in caplog.records if r.exc_info} <= {ChildGaveUp}
    seen += map(all_of, caplog.records)
    seen += [span.to_json() for span in traces.spans()]
    seen += [file.read_text("latin-1") for file in tmp_path.glob("app.db*")]
    assert [text[:600] for text in seen if CARD in text] == []


Frozen = make_dataclass("Frozen", ["card"], bases=(Exception,), frozen=True, slots=True)

CLOSED = Declined("the shop is closed")


class Desk(GenServer):
    __clusterkit_secret__ = {"pay", "pay_late", "refuse", "freeze", "add", "forget"}
    intensity = 100, 1.0

    @call
    def pay(self):
        try:
            decline()
        except Declined as error:
            raise ExceptionGroup("all", [error]) from None

    @call
    def pay_late(self):
        raise CLOSED

    @call
    def browse(self):
        raise CLOSED

    @call
    def refuse(self):
        raise Rejected("the card has expired")

    @call
    def freeze(self):
        raise Frozen(CARD)

    @call
    def add(self, cents: int):
        return cents + 1

    @call
    def forget(self):
        coroutine = Stillborn.init(self)
        coroutine.close()
        return coroutine + 1


async def fault_of(node, *message):
    with pytest.raises(RemoteFault) as raised:
        await node.call("desk", *message)
    return raised.value.type, raised.value.message


@scenario
async def test_rejections_hints_and_frames_stay(sim, caplog):
    node = await sim.start("a", actors={"desk": Desk})
    with pytest.raises(Rejected, match="has expired"):
        await node.call("desk", "refuse")
    assert await fault_of(node, "add", CARD) == (
        "TypeError",
        "cents must be int, not str",
    )
    assert await fault_of(node, "forget") == ("TypeError", "an await is missing")
    assert await fault_of(node, "pay") == ("ExceptionGroup", "")
    assert "raise error from cause\nDeclined" in caplog.text


@scenario
async def test_an_error_may_be_shared_or_frozen(sim):
    node = await sim.start("a", actors={"desk": Desk})
    for _ in range(2):
        assert await fault_of(node, "pay_late") == ("Declined", "")
        assert await fault_of(node, "browse") == ("Declined", "the shop is closed")
    assert await fault_of(node, "freeze") == ("Frozen", "")


@Promise("secret-crash-has-no-text")
@scenario
async def test_the_line_that_counts_throttled_crashes_has_no_text(sim, caplog):
    node = await sim.start("a", entities=[Cart], store="app.db")
    for key in range(30):
        with pytest.raises(RemoteFault):
            await node.entity(Cart, str(key)).call(Cart.plain)
    await trio.sleep(120)
    assert " ago=" in caplog.text
    assert CARD not in caplog.text


class Counter(GenServer):
    @call
    def ask(self, brand: Brand, cents: dict[str, int]): ...

    @cast
    def tell(self, brand: Brand, cents: dict[str, int]): ...


class SecretCounter(Counter):
    __clusterkit_secret__ = True


@scenario
async def test_checked_arguments_are_quoted_only_without_secrets(sim, caplog):
    actors = {"open": Counter, "secret": SecretCounter}
    node = await sim.start("a", actors=actors, config=Config(check_arguments=True))
    for name in ("secret", "open"):
        await node.cast(f"{name}@a", "tell", CARD, {})
        with pytest.raises(BadArguments, match="must be") as raised:
            await node.call(name, "ask", "visa", cents={CARD: ""})
        assert f"cast_dropped actor={name}" in caplog.text
        assert (CARD in caplog.text) == (CARD in str(raised.value)) == (name == "open")


@Promise("secret-crash-has-no-text")
@scenario
async def test_a_failed_inspection_has_no_text(sim, monkeypatch, caplog):
    node = await sim.start("a", entities=[Cart], store="app.db")
    monkeypatch.setitem(OPERATIONS, "bug", Operation("inspection.rows:bug", "entity"))
    monkeypatch.setattr(rows, "bug", lambda _: decline(), raising=False)
    with pytest.raises(RemoteFault, match="Declined") as raised:
        await request(node, "bug", "cart/1")
    assert "inspection_failed" in caplog.text
    assert CARD not in caplog.text + str(raised.value)


class Basket(Entity, kind="basket"):
    __clusterkit_secret__ = {"plain"}

    @call
    def plain(self): ...

    @call
    async def keep(self):
        await self.save()

    def dump(self):
        return CARD

    def load(self, value):
        if self.key == "unloadable":
            decline()

    def merge(self, value):
        decline()


@Promise("secret-crash-has-no-text")
@scenario
async def test_load_has_no_text(sim, caplog):
    async def call_once():
        node = await sim.start("a", entities=[Basket], store="app.db")
        await node.entity(Basket, "unloadable").call(Basket.keep)

    await call_once()
    await sim.stop("a")
    with pytest.raises(RemoteFault, match="Declined") as raised:
        await call_once()
    assert "actor_crashed" in caplog.text
    assert CARD not in caplog.text + str(raised.value)


@Promise("secret-crash-has-no-text")
@scenario
async def test_merge_has_no_text(sim, caplog):
    a = await sim.start("a", entities=[Basket])
    b = await sim.start("b", entities=[Basket], seeds=[a.address])
    await sim.converged()
    sim.partition({"a"}, {"b"})
    await until(lambda: all(n.owner("1", kind="basket") == n.info for n in (a, b)), 30)
    for node in (a, b):
        await node.entity(Basket, "1").call(Basket.plain)
    sim.heal()
    await until(lambda: "merge failed: Declined" in caplog.text, 30)
    assert CARD not in caplog.text


@Promise("secret-crash-has-no-text")
@pytest.mark.trio_only("a blocking node has no asyncio loop")
def test_a_thread_gets_no_text(caplog):
    with (
        blocking.create_cluster("a", actors={"desk": Desk}, **HERE) as node,
        pytest.raises(RemoteFault, match="ExceptionGroup") as raised,
    ):
        node.call("desk", "pay")
    assert CARD not in "".join(traceback.format_exception(raised.value)) + caplog.text
