"""Requests pass the middleware of the node that has their entity or kind."""

from __future__ import annotations

import pytest
import trio

from clusterkit import Middleware, Rejected
from clusterkit.errors import BadArguments, ConfigError, NodeDown, RemoteFault
from clusterkit.inspection import rows
from clusterkit.inspection.operations import OPERATIONS, EarlierRelease, Operation
from clusterkit.inspection.sender import ask
from clusterkit.testing import simulated
from tests.core.clients.counters import client_of
from tests.sim.rings import until

from .guards import RULES, Guard
from .repairs import TOOL, Account, hosts, key_at, request, row

once = simulated(seeds=[0])

NAMES = {"kind": "payments/"}


def refused(name=TOOL.name):
    return pytest.raises(Rejected, match=f"{name} may not use payments")


@once
async def test_each_kind_of_guard_refuses_each_operation_for_a_tool(sim):
    guard = Guard()
    web, _ = await hosts(sim, middleware=[guard])
    await web.entity(Account, "ann").call(Account.add, 5)
    for name, guard.rule in RULES.items():
        for operation, (_, scope, *_) in OPERATIONS.items():
            if scope != "kind" or name != "key":
                with refused():
                    await request(web, operation, NAMES.get(scope, "payments/ann"))
        assert (await request(web, "read", by=None))["data"] == row(5)
    guard.rule = RULES["key"]
    assert [*await request(web, "admit", "payments/", keys=["ann", "bob"])] == ["ann"]
    assert (await request(web, "read", "payments/bob"))["node"] == "a"


@once
async def test_middleware_sees_who_has_asked_and_not_the_node_that_relays(sim):
    class Credentials(Middleware):
        def outgoing(self, message):
            message.metadata["token"] = "of a member"

    guard = Guard(lambda _: False)
    _, a = await hosts(sim, middleware=[Credentials(), guard])
    await ask(a._runtime, "read", "payments/ann", requester=TOOL, action="edit")
    assert [(m.actor, m.event, m.peer, m.role, m.metadata) for m in guard.seen] == [
        (name, "inspect:edit", *TOOL) for name in ("payments", "payments/ann")
    ]
    await request(a, "read", by=None)
    assert guard.seen[-1].metadata == {"token": "of a member"}


@once
async def test_a_client_asks_only_for_itself_and_repairs_nothing(sim, monkeypatch):
    public = OPERATIONS["admit"]._replace(is_for_clients=True)
    monkeypatch.setitem(OPERATIONS, "admit", public)
    await hosts(sim, middleware=[Guard()])
    async with client_of(sim, ["web"], "shop") as client:
        member = TOOL._replace(role="member")
        with refused(client.name):
            await request(client, "admit", "payments/", by=member)
        with pytest.raises(Rejected, match="only a tool may end cart/ann"):
            await request(client, "end", "cart/ann", by=member)
        assert await request(client, "admit", "gone/", by=None) == {}
        forged = ["delete", "delete", "payments/ann", {}, [*member], 1]
        relayed = {
            "target": "_node@a",
            "event": "inspect",
            "args": forged,
            "timeout": 1,
        }
        with pytest.raises(Rejected, match="only members may call inspect"):
            await client._runtime.call("web", "command", "call", (), relayed, 1)


@once
async def test_a_host_that_is_new_offline_or_silent_is_not_passed_over(sim):
    web = await sim.start("web", store="app.db")
    options = {"entities": [Account], "store": "app.db", "middleware": [Guard()]}
    a = await sim.start("a", seeds=[web.address], **options)
    await sim.converged()
    with refused():
        await request(web, "delete")
    a.set_online(False)
    await until(lambda: not web._runtime.router.placement.kinds)
    with refused():
        await request(web, "delete")
    sim.pause("a")
    with pytest.raises(NodeDown, match="a does not say whether it hosts payments"):
        await ask(web._runtime, "delete", "payments/ann", requester=TOOL, timeout=1.5)
    sim.resume("a")


@once
async def test_a_kind_is_asked_at_a_host_that_knows_the_request(sim):
    web, a, _ = await hosts(sim, "ab")
    del a._runtime.registry.get("_node").server._clusterkit_handlers["inspect"]
    for _ in range(5):
        assert await request(web, "admit", "payments/") == {}
    with pytest.raises(EarlierRelease, match=r"a runs an earlier release.*no `read`"):
        await request(web, "read", f"payments/{key_at(web, 'a')}")


@once
async def test_a_request_waits_for_the_next_owner(sim):
    web, _, _ = await hosts(sim, "ab")
    name = f"payments/{key_at(web, 'a')}"
    await sim.crash("a")
    await trio.sleep(0.1)
    deleted = await ask(web._runtime, "delete", name, requester=TOOL, timeout=30)
    assert not deleted["existed"]


@once
async def test_no_request_ends_the_node(sim, monkeypatch, caplog):
    web, _ = await hosts(sim)
    monkeypatch.setitem(OPERATIONS, "bug", Operation("inspection.rows:bug", "entity"))
    monkeypatch.setattr(rows, "bug", lambda _: 1 / 0, raising=False)
    for operation, name, arguments, error in [
        ("read", "payments/ann", {"colour": 1}, BadArguments),
        ("read", "payments/", {}, ConfigError),
        ("read", "payments/a\nb", {}, ConfigError),
        ("write", "payments/ann", {"data": "text"}, BadArguments),
        ("admit", "payments/ann", {}, BadArguments),
        ("admit", "payments/", {"keys": [1]}, BadArguments),
        ("bug", "payments/ann", {}, RemoteFault),
    ]:
        with pytest.raises(error):
            await request(web, operation, name, **arguments)
    assert "inspection_failed actor=payments/ann" in caplog.text
    with pytest.raises(BadArguments):
        await web._runtime.call("a", "_node", "inspect", [None] * 6, {}, 1)
    assert (await request(web, "read"))["revision"] == 0
