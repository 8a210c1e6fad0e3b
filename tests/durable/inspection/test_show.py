"""The report of `show`, in virtual time. Its actors also run on asyncio."""

from __future__ import annotations

import json
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field

import pytest
import trio
from pydantic import SecretStr

from clusterkit import (
    Config,
    DurableEntity,
    Entity,
    GenServer,
    Middleware,
    Rejected,
    call,
    cast,
    feed,
    task,
)
from clusterkit.actors.display.values import FORBIDDEN
from clusterkit.errors import NoSuchActor, RemoteFault
from clusterkit.inspection.show import STORE_WAIT, TURN_WAIT
from clusterkit.testing import simulated
from clusterkit.text.passwords import HIDDEN
from tests.durable.inspection.listing import show
from tests.waiting import until

once = simulated(seeds=[0])
LONG = 1000

STORE = "app.db"


def functions(stack):
    return [frame["function"] for frame in stack if frame["file"] == __file__]


async def fetch():
    await trio.sleep(LONG)


@asynccontextmanager
async def connection():
    await fetch()
    yield


class Bank(GenServer):
    def __init__(self):
        self.left, self.right = 100, 0

    @cast
    async def move(self, seconds):
        self.left -= 1
        await trio.sleep(seconds)
        self.right += 1

    @cast
    async def connect(self):
        async with connection():
            pass

    @cast
    async def fan_out(self):
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(fetch)

    @cast(concurrent=True)
    async def beside(self):
        await fetch()

    @call
    async def prepare(self, timers=1):
        self.send_after(5, "cancelled")()
        for number in range(timers):
            self.send_after(60 - number, ("tick", SecretStr("sesame")))
        await self.work["k"].start()

    def handle_info(self, message): ...

    @call
    def crash(self):
        raise ValueError

    @task
    async def work(self, run):
        await fetch()

    @feed
    def news(self) -> int:
        return self.left


@dataclass
class Account:
    cents: int = 0
    token: SecretStr | None = None
    pins: list[int] = field(default_factory=list, repr=False)


class Wallet(DurableEntity[Account], kind="wallet"):
    idle = 10

    @call
    async def fill(self):
        self.state = Account(5, SecretStr("sesame"), [1234])
        await self.remind("audit", every=3600)

    @call
    async def hang(self):
        self.state.cents = -1
        await fetch()

    def handle_reminder(self, reminder):
        pass


class Cart(Entity, kind="cart"):
    @call
    def add(self, item):
        self.items = [item]


@once
async def test_state_is_read_between_two_turns_ahead_of_the_mailbox(sim):
    node = await sim.start("a", actors={"bank": Bank})
    for _ in range(50):
        await node.cast("bank", "move", 0.1)
    await trio.sleep(0.15)
    report = await show(node, "bank")
    assert report["state"] == {"left": 98, "right": 2}
    assert (report["state_note"], report["handling"]) == (None, [])
    assert report["mailbox"] == [{"handler": "move", "kind": "cast", "count": 48}]


@once
async def test_a_handler_that_hangs_has_its_stack_and_delays_no_answer(sim):
    node = await sim.start("a", actors={"bank": Bank})
    await node.cast("bank", "beside")
    await node.cast("bank", "connect")
    await node.cast("bank", "move", 0)
    began, mailbox = trio.current_time(), node._runtime.local("bank").mailbox
    await trio.sleep(0.01)
    before = list(mailbox.queue), mailbox.mark
    report = await show(node, "bank")
    assert trio.current_time() - began < TURN_WAIT + 0.1
    assert (list(mailbox.queue), mailbox.mark) == before
    assert "middle of a turn" in report["state_note"]
    serial, concurrent = report["handling"]
    assert (serial["handler"], serial["concurrent"]) == ("connect", False)
    assert functions(serial["stack"]) == ["connect", "connection", "fetch"]
    assert serial["stack"][0]["code"] == "async with connection():"
    assert serial["branches"] == []
    assert (concurrent["handler"], concurrent["concurrent"]) == ("beside", True)
    assert functions(concurrent["stack"]) == ["beside", "fetch"]


@once
async def test_the_tasks_that_a_handler_waits_for_are_its_branches(sim):
    node = await sim.start("a", actors={"bank": Bank})
    await node.cast("bank", "fan_out")
    await trio.sleep(1)
    [handler] = (await show(node, "bank"))["handling"]
    assert functions(handler["stack"]) == ["fan_out"]
    assert [functions(branch) for branch in handler["branches"]] == [["fetch"]]


@once
async def test_a_repeating_timer_has_the_name_of_its_method(sim):
    class Sweeper(GenServer):
        async def init(self):
            self.run_every(5, self.sweep)

        def sweep(self):
            pass

    node = await sim.start("a", actors={"sweeper": Sweeper})
    [timer] = (await show(node, "sweeper"))["timers"]
    assert timer["message"] == "sweep every 5 s"


@once
async def test_timers_tasks_and_watchers_of_another_node(sim):
    a = await sim.start("a", actors={"bank": Bank})
    b = await sim.start("b", seeds=[a.address])
    await sim.converged()
    await a.call("bank", "prepare", 25)
    async with b.ref(Bank, "bank", at="a").subscribe(Bank.news) as news:
        await anext(news)
        report = await show(b, "bank", at="a")
    assert (report["node"], report["type"], report["status"]) == (
        "a",
        "Bank",
        "running",
    )
    first = report["timers"][0]
    assert first == {"seconds": pytest.approx(36, abs=1), "message": ["tick", HIDDEN]}
    assert report["more"] == {"timers": 5}
    [work] = report["tasks"]
    assert (work["name"], work["key"], work["attempt"]) == ("work", "k", 1)
    assert functions(work["stack"]) == ["work", "fetch"]
    assert report["watchers"] == {"news": 1}


@once
async def test_awkward_values_travel_and_cookies_do_not(sim):
    a = await sim.start("a", actors={"bank": Bank})
    b = await sim.start("b", seeds=[a.address])
    await sim.converged()
    values = ["\ud800", 2**100, "x simulated", b"simulated", a]
    a._runtime.local("bank").server.kept = values
    kept = (await show(b, "bank", at="a"))["state"]["kept"]
    assert kept == [
        "\\ud800",
        str(2**100),
        f"x {HIDDEN}",
        f"b'{HIDDEN}'",
        "<ClusterNode>",
    ]
    for own in ("_node", "_ring", "command"):
        assert (await show(a, own))["state"] is None


@pytest.mark.parametrize("marker", [None, True, {"crash"}])
@once
async def test_a_node_or_a_class_can_forbid_values(sim, marker):
    cls = type("Vault", (Bank,), {"__clusterkit_secret__": marker} if marker else {})
    config = Config(show_values=bool(marker))
    node = await sim.start("a", actors={"bank": cls}, config=config)
    await node.call("bank", "prepare")
    report = await show(node, "bank")
    assert (report["state"], report["timers"][0]["message"]) == (None, HIDDEN)
    assert ("__clusterkit_secret__" if marker else FORBIDDEN) in report["state_note"]
    assert report["tasks"]


@once
async def test_an_actor_that_is_paused_or_waits_for_its_restart(sim):
    class Slow(Bank):
        intensity = (0, 60, 30)

    node = await sim.start("a", actors={"bank": Slow})
    process = node._runtime.local("bank")
    process.pause()
    await node.cast("bank", "move", 0)
    report = await show(node, "bank")
    assert (report["status"], report["state"]["left"]) == ("paused", 100)
    process.resume()
    with suppress(RemoteFault):
        await node.call("bank", "crash")
    await trio.sleep(0.01)
    report = await show(node, "bank")
    assert (report["status"], report["state"]) == ("waiting", None)


@once
async def test_a_durable_entity_shows_its_last_turn_and_is_not_started(sim):
    wallet = await sim.entity(Wallet, "w")
    node, state = sim.nodes["wallet"], {"cents": 5, "token": HIDDEN, "pins": HIDDEN}
    assert "nothing is stored" in (await show(node, "wallet/w"))["state_note"]
    await wallet.call(Wallet.fill)
    await trio.sleep(30)
    report = await show(node, "wallet/w")
    assert (report["status"], report["state"]) == ("not running", state)
    assert [(r["name"], r["every"]) for r in report["reminders"]] == [("audit", 3600)]
    assert node._runtime.registry.get("wallet/w") is None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(wallet.call, Wallet.hang)
        await trio.sleep(1)
        nursery.start_soon(wallet.call, Wallet.fill)
        await trio.sleep(1)
        report = await show(node, "wallet/w")
        nursery.cancel_scope.cancel()
    assert (report["status"], report["state"]) == ("running", state)
    assert functions(report["handling"][0]["stack"]) == ["hang", "fetch"]
    assert report["mailbox"] == [{"handler": "fill", "kind": "call", "count": 1}]


@once
async def test_rows_that_do_not_load_and_a_store_that_is_down(sim):
    node = await sim.start("a", entities=[Wallet], store=STORE)
    renamed = json.dumps({"version": 9, "state": {"cents": 1, "key": "sesame"}})
    await node.store.save_encoded("wallet", "renamed", 0, renamed.encode())
    await node.store.save_encoded("wallet", "damaged", 0, b'{"version":')
    assert (await show(node, "wallet/renamed"))["state"] == {"cents": 1, "key": HIDDEN}
    assert "damaged" in (await show(node, "wallet/damaged"))["state_note"]
    sim.store(STORE).down(silent=True)
    began = trio.current_time()
    report = await show(node, "wallet/renamed")
    assert trio.current_time() - began < STORE_WAIT + 0.1
    assert (report["reminders"], report["state"]) == (None, None)
    assert report["state_note"] == "the store does not answer"


@once
async def test_a_plain_entity_and_names_that_nothing_has(sim):
    node = await sim.start("a", entities=[Cart])
    assert (await show(node, "cart/x"))["status"] == "not running"
    await node.call("cart/x", "add", "tea")
    assert (await show(node, "cart/x"))["state"] == {"items": ["tea"]}
    for name, text in {
        "cart": "cart/KEY",
        "bank": "`actors a`",
        "car/x": "car",
    }.items():
        with pytest.raises(NoSuchActor, match=text):
            await show(node, name)


@once
async def test_a_guard_of_calls_refuses_it(sim):
    class Guard(Middleware):
        def incoming(self, message):
            if message.actor in ("payments", "wallet") and message.role != "member":
                raise Rejected(f"{message.peer} may not use payments")

    options = {"actors": {"payments": Bank}, "entities": [Wallet], "store": STORE}
    a = await sim.start("a", middleware=[Guard()], **options)
    b = await sim.start("b", seeds=[a.address])
    await until(lambda: b._runtime.router.owner("wallet/w"))
    for name in ("payments", "wallet/w"):
        with pytest.raises(Rejected, match="tool-1 may not"):
            await show(b, name, at="a")
