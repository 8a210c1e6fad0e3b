"""The rows of the table in stored-data.md go through rolling deploys of real processes.

Web processes of both releases stay connected. In the order that the row gives, each read
returns the last write. In the other order it may fail, and still returns no wrong value.
"""

import itertools
import json
import re
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import trio

from tests.integration.guide_pages import text_of
from tests.integration.processes import process

BANK = Path(__file__).with_name("bank.py")
ROWS = {
    "add a field with a default": "field",
    "rename or move an entity's class": "class",
    "add a handler": "added",
    "remove a handler": "removed",
    "rename or retype a field of any other state": "version",
    "change the entries of a `Log`": "log",
    "rename or retype anything else": "twice",
    "add, rename or retype a step": "saga",
    "turn an `Entity` into": "durable",
}
"""The drawn pairs and the drawn sagas deploy the other rows."""

SIDES = {
    "those that call or send it": "web processes",
    "those that receive the state": "web processes",
}
"""The bank removes a handler, and returns its state."""

KEYS = range(3)


def orders():
    """Return for the second and third release which processes get it first, by kind."""
    section = text_of("../reference/stored-data.md").partition("## Fields")[0]
    table = re.findall(r"^\| (.*) \| .* \| (.*) \|$", section, re.MULTILINE)
    found = {2: {}, 3: {}}
    for words, kind in ROWS.items():
        (order,) = (order for change, order in table if change.startswith(words))
        firsts = order.split("; in the deploy that removes the old form, ")
        for release, first in enumerate(firsts, 2):
            found[release][kind] = SIDES.get(first, first)
    return found


class Service:
    def __init__(self, stack, folder, monkeypatch):
        self.stack, self.folder, self.monkeypatch = stack, folder, monkeypatch
        self.hosts, self.releases, self.webs = {}, {}, {}
        self.values, self.numbers, self.errors = {}, itertools.count(1), {}

    async def run(self, release, *arguments):
        self.monkeypatch.setenv("RELEASE", str(release))
        return await self.stack.enter_async_context(process(*arguments, program=BANK))

    async def replace_host(self, name, release):
        if old := self.hosts.pop(name, None):
            await old.write_line("")
            assert await old.process.wait() == 0
        files = self.folder / "bank.db", self.folder / name
        seeds = [host.address for host in self.hosts.values()]
        self.hosts[name] = await self.run(release, name, *files, *seeds)
        self.releases[name] = release

    async def start_web(self, release):
        nodes = [host.address for host in self.hosts.values()]
        self.webs[release] = await self.run(release, f"web{release}", *nodes)

    async def ask(self, release, *request):
        await self.webs[release].write_line(json.dumps(request))
        with trio.move_on_after(30):
            return json.loads(await self.webs[release].read_line())
        pytest.fail(f"release {release} hangs at {request}, beside {self.releases}")

    async def use(self, release, kind, first):
        is_ahead = release > min(self.releases.values())
        is_behind = release < max(self.releases.values())
        may_fail = {"hosts": is_ahead, "web processes": is_behind}.get(first, False)
        for key in KEYS:
            if (kind, key) in self.values:
                got = await self.ask(release, "get", kind, key)
                if may_fail and isinstance(got, str):
                    self.errors[kind] = got
                else:
                    assert got == self.values[kind, key], (kind, release, self.releases)
            if not may_fail:
                self.values[kind, key] = euros = next(self.numbers)
                assert await self.ask(release, "put", kind, key, euros) is None

    async def check(self, release, kinds):
        """Return the orders that `entity check` names, by kind."""
        self.monkeypatch.setenv("RELEASE", str(release))
        self.monkeypatch.setenv("CLUSTERKIT_COOKIE", "c")
        lines = [f"entity check {kind} bank:of_{kind}\n" for kind in kinds]
        ran = await trio.run_process(
            [sys.executable, "-m", "clusterkit", "-p", str(self.hosts["a"].port)],
            stdin="".join(lines).encode(),
            cwd=BANK.parent,
            capture_stdout=True,
            capture_stderr=True,
            check=False,
        )
        assert ran.returncode == 0, (ran.stdout, ran.stderr)
        return set(re.findall(r"(\w+): .*; deploy the (.*) first", ran.stderr.decode()))


async def test_each_row_survives_its_rolling_deploys(tmp_path, monkeypatch):
    async with AsyncExitStack() as stack:
        service = Service(stack, tmp_path, monkeypatch)
        for name in "ab":
            await service.replace_host(name, 1)
        await service.start_web(1)
        named = {}
        for new, first in orders().items():
            await service.start_web(new)
            for host in None, "a", "b":
                if host:
                    await service.replace_host(host, new)
                for release, kind in itertools.product((new - 1, new, new - 1), first):
                    await service.use(release, kind, first[kind])
                if not host:
                    named[new] = await service.check(new, first)

    ordered = ("added", "removed", "version", "log", "twice", "saga")
    in_argument = ("field", "hosts")  # the bank also takes the class that gains it
    assert named[2] == {in_argument, *((kind, orders()[2][kind]) for kind in ordered)}
    assert named[3] == {("twice", "hosts"), ("twice", "web processes")}
    assert "DecodeError" in service.errors["version"]
    assert "Wallet has version 2" in service.errors["version"]
    assert {"added", "removed", "log"} < service.errors.keys()
