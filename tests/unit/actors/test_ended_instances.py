"""An instance that has ended cannot reach its successor."""

from __future__ import annotations

from functools import partial

import pytest
import trio

from clusterkit import GenServer, Supervisor, call, cast
from clusterkit.errors import ActorDown, RemoteFault
from clusterkit.runtime.process.instance_end import on_instance_end
from tests.promises import Promise
from tests.unit.nodes import alone, statistics_of, virtual
from tests.waiting import until


class Mortal(Supervisor):
    intensity = (1, 5.0, 10.0)

    def __init__(self, lives):
        self.infos = []
        lives.append(self)

    def handle_info(self, message):
        self.infos.append(message)

    @call
    def crash(self):
        raise KeyError


async def crash(node):
    with pytest.raises(RemoteFault):
        await node.call("x", "crash")
    await trio.testing.wait_all_tasks_blocked()


@virtual
async def test_exit_timers_and_monitors_of_an_ended_instance_do_nothing():
    async with alone() as node:
        await node.start("other", GenServer)
        await node.start("x", Mortal, lives := [])
        lives[0].monitor("x")
        await crash(node)
        old, new = lives
        old.exit()
        old.send_after(0, "tick")
        old.monitor("nobody")
        old.monitor_node("unknown")
        old.demonitor(monitor := new.monitor("other"))
        with pytest.raises(ActorDown, match="has ended"):
            await old.start_child("child", GenServer)
        await node.stop("other")
        await trio.sleep(20)
        assert lives == [old, new]
        assert [down.monitor for down in new.infos] == [monitor]


@virtual
async def test_callbacks_run_once_before_the_successor_is_created():
    async with alone() as node:
        await node.start("x", Mortal, lives := [])
        old = lives[0]
        on_instance_end(partial(old.crash), lambda: lives.append("ended"))
        on_instance_end(old.crash, lambda: lives.append("withdrawn"))()
        on_instance_end(print, lambda: lives.append("no actor"))
        await crash(node)
        on_instance_end(old.crash, lambda: lives.append("late"))
    assert lives == [old, "ended", lives[2], "late"]


@Promise("monitor-fires-once")
@virtual
async def test_a_monitor_from_the_pause_before_a_restart_fires_at_a_stop():
    async with alone() as node:
        await node.start("watcher", watcher := Mortal([]))
        await node.start("x", Mortal, [])
        await crash(node)
        await crash(node)
        assert statistics_of(node, "x").state == "waiting"
        watcher.monitor("x")
        await node.stop("x")
        await until(lambda: watcher.infos)
    assert [down.reason for down in watcher.infos] == ["shutdown"]


@virtual
async def test_a_crash_during_a_stop_is_not_blamed_on_the_policy(caplog):
    class Late(GenServer):
        @cast
        async def crash(self):
            await trio.sleep(1)
            raise KeyError

    async with alone(actors={"x": Late}) as node:
        await node.cast("x", "crash")
        await node.stop("x")
    assert "it was being stopped" in caplog.text
