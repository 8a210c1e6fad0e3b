"""Three processes with the defaults restart in turn under load, and lose no cast."""

from __future__ import annotations

import signal
from contextlib import ExitStack
from itertools import permutations

from tests.waiting import eventually

from .talker import notes

NAMES = ["a", "b", "c"]
PAIRS = list(permutations(NAMES, 2))
ACTORS = (
    *("--actor", "listener=tests.operation.cli.talker:Listener"),
    *("--actor", "talker=tests.operation.cli.talker:Talker"),
)


async def all_have_talked():
    goals = {pair: len(notes("answered", *pair)) + 5 for pair in PAIRS}
    await eventually(lambda: all(len(notes("answered", *p)) > goals[p] for p in PAIRS))


async def test_restarts_around_a_rotation(cli, program, process, home, monkeypatch):
    monkeypatch.delenv("CLUSTERKIT_COOKIE")
    assert (await cli("cookie", "new")).status == 0
    cookie = (home / ".clusterkit.cookie").read_text().strip()

    def start(name, port):
        node = stack.enter_context(process("run", name, "--port", port, *ACTORS))
        assert node.read_line().startswith("ready"), node.wait().err
        return node

    async def restart_each():
        for name, node in nodes.items():
            await all_have_talked()
            node.signal(signal.SIGTERM)
            ended = node.wait()
            assert (ended.status, "crash" in ended.err) == (0, False), ended.err
            nodes[name] = start(name, node.port)
        await all_have_talked()

    with ExitStack() as stack:
        nodes = {name: start(name, 0) for name in NAMES}
        at_a = "-p", nodes["a"].port
        typed = "".join(f"meet {n} 127.0.0.1 {nodes[n].port}\n" for n in NAMES[1:])
        assert (await program(*at_a, stdin=typed.encode())).status == 0
        await restart_each()
        for _ in range(3):
            rotated = await cli(*at_a, "cookie", "rotate", "--all")
            assert rotated.status == 0, rotated
        assert cookie not in (home / ".clusterkit.cookie").read_text()
        await restart_each()

        (home / "quiet").touch()
        await eventually(lambda: all(notes("quiet", name, name) for name in NAMES))
        await eventually(
            lambda: all(notes("sent", *p)[-1] in notes("handled", *p) for p in PAIRS)
        )
        for pair in PAIRS:
            assert notes("handled", *pair) == notes("sent", *pair)
        for node in nodes.values():
            members = (await cli("-p", node.port, "members")).data
            assert {m["id"]: m["state"] for m in members} == dict.fromkeys(
                NAMES, "alive"
            )
