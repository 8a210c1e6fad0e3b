"""Reading the stack of another thread neither crashes nor blocks the interpreter."""

from __future__ import annotations

import gc
import sys
import threading
import types

import pytest

from clusterkit.introspection import stack_of
from clusterkit.locks.jobs.time_limit import coroutine_probe


def set_gil(monkeypatch, enabled):
    monkeypatch.setattr(sys, "_is_gil_enabled", lambda: enabled, raising=False)


def test_a_stack_is_walked_only_with_the_gil(monkeypatch):
    set_gil(monkeypatch, enabled=True)
    assert sys._getframe() in dict(stack_of(threading.get_ident()))
    set_gil(monkeypatch, enabled=False)
    assert len(stack_of(threading.get_ident())) == (sys.version_info >= (3, 14))


@pytest.mark.parametrize("collects", [True, False])
def test_no_garbage_is_collected_while_the_frames_are_listed(monkeypatch, collects):
    seen = []
    set_gil(monkeypatch, enabled=True)
    monkeypatch.setattr(
        sys, "_current_frames", lambda: seen.append(gc.isenabled()) or {}
    )
    before = gc.isenabled()
    try:
        (gc.enable if collects else gc.disable)()
        stack_of(threading.get_ident())
        assert (set(seen), gc.isenabled()) == ({False}, collects)
    finally:
        (gc.enable if before else gc.disable)()


@pytest.fixture
def suspended():
    @types.coroutine
    def pause():
        yield

    async def job():
        await pause()

    coroutine = job()
    coroutine.send(None)
    yield coroutine
    coroutine.close()


def test_without_the_gil_a_coroutine_is_read_by_its_own_loop(monkeypatch, suspended):
    def closed(look):
        raise RuntimeError("Event loop is closed")

    set_gil(monkeypatch, enabled=True)
    wait = coroutine_probe(suspended, closed)()
    assert __file__ in wait.line
    set_gil(monkeypatch, enabled=False)
    assert coroutine_probe(suspended, lambda look: look())() == wait
    for call_soon in (closed, lambda look: None):
        probe = coroutine_probe(suspended, call_soon)
        assert probe().line is None
        assert probe() != probe()  # so it does not count as stuck
