"""SIGHUP to a node in the foreground: reload, or shut down with the terminal."""

from __future__ import annotations

import os
import pty
import signal
import sys
from contextlib import aclosing
from subprocess import PIPE, Popen

import pytest
import trio

from clusterkit.node import early_signals
from clusterkit.node.early_signals import Hangups
from clusterkit.node.signals import until_ending_signal
from tests.unit.nodes import virtual


@pytest.fixture
def terminal(monkeypatch):
    """A fake terminal; a test closes it with `terminal["open"] = False`."""
    state = {"open": True}
    monkeypatch.setattr(early_signals, "has_terminal", lambda: state["open"])
    return state


def test_sighup_with_an_open_terminal_does_not_stop_the_node(terminal):
    assert not Hangups().ends()


def test_sighup_from_a_closed_terminal_stops_the_node(terminal):
    hangups = Hangups()
    terminal["open"] = False
    assert hangups.ends()


def test_sighup_does_not_stop_a_daemon(terminal):
    terminal["open"] = False
    assert not Hangups().ends()


def test_sighup_does_not_stop_a_process_that_ignored_it_before(terminal):
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        hangups = Hangups()
    finally:
        signal.signal(signal.SIGHUP, before)
    terminal["open"] = False
    assert not hangups.ends()


@virtual
async def test_each_sighup_reloads_until_another_signal_comes(terminal):
    reloads = []

    async def numbers():
        for number in (signal.SIGHUP, signal.SIGHUP, signal.SIGTERM, signal.SIGHUP):
            await trio.lowlevel.checkpoint()
            yield number

    async def reload():
        reloads.append(1)

    async with aclosing(numbers()) as coming:
        await until_ending_signal(coming, Hangups(), reload)
    assert len(reloads) == 2


PROGRAM = """
import os, signal, sys
os.open(sys.argv[1], os.O_RDWR)  # the first one opened becomes the session's terminal
from clusterkit.node.early_signals import has_terminal
print(has_terminal(), flush=True)
# It waits for the signal, because a signal handler must not print.
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGHUP])
print("ready", flush=True)
signal.sigwait([signal.SIGHUP])
print(has_terminal(), flush=True)
"""


def test_has_terminal_notices_a_closed_terminal():
    ours, theirs = pty.openpty()
    command = [sys.executable, "-c", PROGRAM, os.ttyname(theirs)]
    with Popen(command, stdout=PIPE, text=True, start_new_session=True) as program:
        try:
            assert program.stdout.readline() == "True\n"
            assert program.stdout.readline() == "ready\n"
            os.close(theirs)
            os.close(ours)
            assert program.stdout.readline() == "False\n"
        finally:
            program.kill()
