"""Membership of nodes in separate processes that are killed, frozen and restarted."""

from __future__ import annotations

import signal

import trio

from clusterkit.events import MemberBack, MemberDown, MemberLeft, MemberSuspect
from tests.waiting import until

from .nodes import running
from .processes import process

FAST = {
    "ping_after": 0.1,
    "dead_after": 0.3,
    "down_after": 0.3,
    "probe_timeout": 0.1,
    "gossip_interval": 0.2,
}
KINDS = (MemberSuspect, MemberDown, MemberBack, MemberLeft)


async def wait_for(events, wanted):
    """Wait for an event; return the events before it."""
    before = []
    with trio.fail_after(30):
        while (event := await anext(events)) != wanted:
            before.append(event)
    return before


async def test_a_killed_member_is_dead_and_comes_back_with_new_state():
    async with running("a", config=FAST) as a, a.events(*KINDS) as events:
        async with process("b") as b:
            await a.meet(b.address)
            await until(lambda: a.state.value("b", "pid") == b.process.pid)
            incarnation = a.members.all()[1].incarnation
            await b.end(signal.SIGKILL)
            before = await wait_for(events, MemberDown("b", ("a",)))
            assert [type(event) for event in before] == [MemberSuspect]
            assert a.members.state("b") == "dead"
        async with process("b", b.port) as again:
            await wait_for(events, MemberBack("b"))
            await until(lambda: a.state.value("b", "pid") == again.process.pid)
            assert a.members.all()[1].incarnation > incarnation
            await again.end(signal.SIGTERM)
            await wait_for(events, MemberLeft("b"))


async def test_a_frozen_member_refutes_the_suspicion_when_it_continues():
    async with running("a", config=FAST) as a, a.events(*KINDS) as events:
        async with process("b") as b:
            await a.meet(b.address)
            await until(lambda: a.members.all()[1].incarnation)
            incarnation = a.members.all()[1].incarnation
            b.process.send_signal(signal.SIGSTOP)
            await wait_for(events, MemberSuspect("b", ("a",)))
            b.process.send_signal(signal.SIGCONT)
            await wait_for(events, MemberBack("b"))
            assert a.members.all()[1].incarnation == incarnation
            assert a.members.state("b") == "alive"
