"""A call to another node ends alike with and without the shortcut, from any thread."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from clusterkit import Middleware, aio, call, shortcuts
from clusterkit.errors import CallTimeout, EncodeError, RemoteFault
from clusterkit.runtime.send.entity_router import Router
from clusterkit.runtime.send.outbound import Outbound
from tests.fronts.aio.running import COOKIE, HERE, on_asyncio, until

log = []


class Notes:
    @call
    async def add(self, note):
        log.append(note)
        return note

    @call
    async def fail(self):
        raise ValueError("no")

    @call(cancellable=True)
    async def hang(self):
        log.append("hangs")
        try:
            await asyncio.Event().wait()
        finally:
            log.append("cancelled")


class Pad(Notes, aio.Entity):
    pass


class Desk(Notes, aio.GenServer):
    pass


@pytest.fixture(params=["", "call"], ids=["shortcut", "general"])
def either_path(request, monkeypatch):
    monkeypatch.setenv(shortcuts.VARIABLE, request.param)


@pytest.fixture
def envelopes(monkeypatch):
    """The events of the test's calls that have got an envelope."""
    events, make = [], Outbound.envelope

    def noting(*args):
        envelope = make(*args)
        if envelope.event in vars(Notes):
            events.append(envelope.event)
        return envelope

    monkeypatch.delenv(shortcuts.VARIABLE, raising=False)
    monkeypatch.setattr(Outbound, "envelope", noting)
    return events


def expect_no_open_call(client):
    """Check, in a client's thread, that only its own streams and calls are open."""
    runtime = client._bridge.thread.runtime
    calls = runtime.calls.pending.values()
    assert [each for each in calls if each.event in vars(Notes)] == []
    for link in runtime.kernel.peers.values():
        assert link.dependents <= link.standing + sum(c.peer is link for c in calls)
        assert link.dependents >= link.standing


@asynccontextmanager
async def connected(**options):
    """Yield a host, and a client that has called the entity `pad/k` there."""
    hosted = {"entities": {"pad": Pad}, "actors": {"desk": Desk}}
    async with (
        aio.create_cluster("a", **HERE, **hosted) as host,
        aio.create_client("c", nodes=[host.address], cookie=COOKIE, **options) as web,
    ):
        await web.call("pad/k", "add", 0)
        log.clear()
        yield host, web
        await web._bridge.run_sync(lambda: expect_no_open_call(web))


@pytest.mark.parametrize("run_in", ["thread", "loop"])
@on_asyncio
async def test_the_usual_calls_of_a_client_need_no_envelope(run_in, envelopes):
    async with connected(run_in=run_in) as (_, web):
        envelopes.clear()
        for target in ("pad/k", "desk", "desk@a"):
            assert await web.call(target, "add", 1) == 1
            assert await web.call(target, "add", note=[2], timeout=30) == [2]
            blocking_call = web.blocking.call
            assert await asyncio.to_thread(blocking_call, target, "add", [3]) == [3]
        assert await web.ref(Pad, "pad", key="k").call(Pad.add, {"n": 4}) == {"n": 4}
    assert envelopes == []


@on_asyncio
async def test_outgoing_middleware_sees_each_call():
    class Seeing(Middleware):
        def outgoing(self, message):
            seen.append(message.args)
            yield

    seen = []
    async with connected(middleware=[Seeing()]) as (_, web):
        seen.clear()
        await web.call("pad/k", "add", [1])
        await web.call("desk", "add", 2)
    assert [list(args) for args in seen] == [[[1]], [2]]


@pytest.mark.usefixtures("either_path")
@pytest.mark.parametrize("target", ["pad/k", "desk"])
@on_asyncio
async def test_a_call_is_cancelled_times_out_or_fails(target):
    async with connected() as (_, web):
        hanging = asyncio.create_task(web.call(target, "hang"))
        await until(lambda: log == ["hangs"])
        hanging.cancel()
        await until(lambda: log == ["hangs", "cancelled"])
        with pytest.raises(CallTimeout, match=r"no answer within 0\.05 s") as caught:
            await web.call(target, "hang", timeout=0.05)
        assert caught.value.event == "hang"
        with pytest.raises(EncodeError):
            await web.call(target, "add", "\ud800")
        with pytest.raises(RemoteFault):
            await web.call(target, "fail")


@pytest.mark.usefixtures("either_path")
@on_asyncio
async def test_calls_keep_their_order():
    async with connected() as (_, web):
        notes = [[n] if n % 3 else n for n in range(100)]
        notes[50] = ["large" * 100_000]
        calls = [web.call("pad/k", "add", note) for note in notes]
        assert await asyncio.gather(*calls) == notes
        assert log == notes


@pytest.mark.usefixtures("either_path")
@on_asyncio
async def test_a_call_follows_its_entity_with_the_arguments_that_it_had(monkeypatch):
    async with (
        connected() as (host, web),
        aio.create_cluster("b", **HERE, entities={"pad": Pad}) as other,
    ):
        await host.meet(other.address)
        fronts = host, other, web
        routers = [front._bridge.thread.runtime.router for front in fronts]
        await until(lambda: all(len(r.placement.hosts) == 2 for r in routers))
        for key in range(20):  # connects the client to both hosts
            await web.call(f"pad/{key}", "add", 0)
        owner = (await web.owner("0", kind="pad")).id
        routers[-1]._owners["pad/0"] = "a" if owner == "b" else "b"
        failures, readdress = [], Router.readdress

        def noting(router, envelope, error):
            failures.append(type(error).__name__)
            readdress(router, envelope, error)

        monkeypatch.setattr(Router, "readdress", noting)
        log.clear()
        note = ["sent"]
        asyncio.get_running_loop().call_soon(note.append, "too late")
        assert await web.call("pad/0", "add", note) == ["sent"]
        assert (log, failures) == ([["sent"]], ["Moved"])
