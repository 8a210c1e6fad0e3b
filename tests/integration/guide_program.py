"""Follows a guide with three machines: restarts them, moves them, takes some away.

    python -m tests.integration.guide_program GUIDE FOLDER QUIET [STEP…]

Run it in `machines.ALONE`. It prints how long the cluster took to be whole again after
each step, and fails if it was not. With `QUIET`, the log has to be free of warnings for
so many seconds after each step: a warning that repeats comes once a minute at least.
"""

from __future__ import annotations

import base64
import json
import os
import re
import secrets
import shutil
import subprocess
import sys
import urllib.request
from pathlib import Path

import trio

from clusterkit.cli.client import Destination, open_client
from clusterkit.errors import ClusterError
from clusterkit.names import Address

from .guide_pages import Manifest, block, replaced, text_of, told, unit_command
from .machines import SWITCH, Machine, NameServer, forget_neighbours, make_switch

ROOT = Path(__file__).parents[2]
CLI = Path(sys.executable).with_name("cluster-cli")
PORT = 7022
ZONE = "default.svc.cluster.local"
BUSY = "loop_held|slow_lookup"
"""Warnings about a machine that has too much to do, as that of the tests may."""
SETTLED = 10.0
"""Seconds after a step in which a last warning about it may still come."""


IMPORTS = """\
import logging
import os
import trio
from app.counter import Counter
from clusterkit import create_cluster
from clusterkit.discovery import *
logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s", level="INFO")
"""


class Guide:
    """A cluster as a guide describes it; the classes below are the guides.

    Attributes:
        names: The nodes.
        actor: The name of the actor that each node has.
        stays: Whether a stopped node remains a member.
        moves: Whether a node has another address after each restart.
    """

    names = ("one", "two", "three")
    actor = "counter"
    stays = True
    moves = False

    def __init__(self, folder):
        self.folder = folder
        self.cookie = base64.b64encode(secrets.token_bytes(33)).decode()
        self.machines = {name: Machine(name, folder) for name in self.names}
        self.name_server = NameServer()
        self._last_address = 10
        app = folder / "app"
        app.mkdir()
        shutil.copy(ROOT / "docs/examples/counter.py", app / "counter.py")
        for machine in self.machines.values():
            (machine.folder / "app").symlink_to(app)

    def command(self, machine):
        """Return the words that start a node, and the variables."""
        raise NotImplementedError

    def host(self, machine):
        """Return the host that a node advertises."""
        return machine.address

    def publish(self):
        """Tell all machines where the others are."""

    def forget(self, machine):
        """Delete the state file of a node."""
        shutil.rmtree(machine.folder / "state", ignore_errors=True)

    async def take_out(self, names):
        """Stop nodes for good; return the members that remain."""
        await self.stop(names)
        return [name for name in self.names if self.stays or name not in names]

    async def check_health(self, machine):
        """Check what the guide says about the node's health."""

    # What a user does.

    async def start(self, names, *, moves=False, at=()):
        """Start nodes, at certain addresses, or at new ones if they move."""
        machines = [self.machines[name] for name in names]
        for machine, address in zip(machines, at, strict=False):
            machine.move(address)
        for machine in machines if not at else []:
            if moves or self.moves or not machine.address:
                self._last_address += 1
                machine.move(f"10.77.0.{self._last_address}")
        self.publish()
        forget_neighbours(self.machines.values())
        for machine in machines:
            words, variables = self.command(machine)
            await machine.start(words, variables)

    async def stop(self, names):
        async with trio.open_nursery() as nursery:
            for name in names:
                nursery.start_soon(self.machines[name].stop)
        self.publish()

    async def cli(self, *words, on=None):
        """Run `cluster-cli` as an operator does; return the data that it prints."""
        done = await trio.run_process(
            [CLI, "--timeout", "60", *words],
            env=os.environ | {"CLUSTERKIT_COOKIE": self.cookie},
            capture_stdout=True,
            check=False,
        )
        answer = json.loads(done.stdout)
        assert answer["ok"], f"{words}: {answer}"
        return answer["data"]

    # What has to be true after each step.

    async def up(self, names):
        """Wait until the nodes accept connections."""
        with trio.fail_after(300):
            for name in names:
                while True:
                    self.machines[name].check()
                    try:
                        async with self._client(name, self.machines[name].address):
                            break
                    except ClusterError:
                        await trio.sleep(0.05)

    async def whole(self, live, members):
        """Wait until each live node is in one ring with the right members."""
        seen = {}
        with trio.move_on_after(180):
            for name in live:
                while wrong := await self._wrong(name, live, members):
                    seen[name] = wrong
                    self.machines[name].check()
                    await trio.sleep(0.1)
            return
        logs = "\n".join(f"{name}:\n{self.machines[name].log()}" for name in live)
        raise AssertionError(f"not whole: {seen}\n{logs}")

    async def _wrong(self, name, live, members):
        """Return what a node sees that is wrong, or nothing."""
        machine = self.machines[name]
        others = sorted(set(live) - {name})
        try:
            async with self._client(name, machine.address) as node:
                ring = {
                    (row["id"], row["host"]) for row in await node.call("nodes", {}, 5)
                }
                if ring != {(each, self.host(self.machines[each])) for each in members}:
                    return f"ring {sorted(ring)}"
                states = {
                    row["id"]: row["state"] for row in await node.call("members", {}, 5)
                }
                if {each for each in states if states[each] == "alive"} != set(live):
                    return f"members {states}"
                links = {
                    row["node"]: row["state"] for row in await node.call("links", {}, 5)
                }
                if any(links.get(other) != "up" for other in others):
                    return f"links {links}"
                for other in [name, *others]:
                    target = {"target": f"{self.actor}@{other}", "timeout": 5.0}
                    await node.call("call", target | {"event": "add", "args": [1]}, 6)
            async with self._client(name, self.host(machine)) as node:
                await node.call("ping", {}, 5)
            await self.check_health(machine)
        except (ClusterError, OSError) as error:
            return f"{type(error).__name__}: {error}"
        return ""

    def _client(self, name, host):
        address, cookies = Address(host, PORT), (self.cookie.encode(),)
        return open_client(Destination(address=address, cookies=cookies, instance=name))


class Deploy(Guide):
    """docs/how-to/deploy.md: the systemd unit, on machines with files of hosts."""

    def command(self, machine):
        cookie = machine.folder / "cookie"
        cookie.write_text(self.cookie)
        cookie.chmod(0o600)
        (machine.folder / "state").mkdir(exist_ok=True)
        changes = {
            "/opt/shop/.venv/bin/cluster-cli": CLI,
            "/var/lib/shop": machine.folder / "state",
            "/etc/shop/cookie": cookie,
            # These machines have no database, and the checks call each node by name.
            "--entity shop:Cart": "--actor counter=app.counter:Counter",
            "--store postgresql://shop@db.example.org/shop": "",
            "%l": machine.name,
            "%H": self.host(machine),
        }
        return unit_command(changes), {}

    def host(self, machine):
        return f"{machine.name}.example.org"

    def publish(self):
        lines = {
            name: f"{machine.address} {self.host(machine)} {name}\n"
            for name, machine in self.machines.items()
            if machine.address
        }
        Path("/etc/hosts").write_text("".join(lines.values()))
        for name, machine in self.machines.items():
            # Debian gives a machine's own name such an address.
            own = f"127.0.0.1 localhost\n127.0.1.1 {self.host(machine)} {name}\n"
            others = "".join(line for other, line in lines.items() if other != name)
            (machine.folder / "hosts").write_text(own + others)

    async def take_out(self, names):
        assert names == ["two", "three"]  # the page takes out three
        await self.cli(*told("deploy.md", "leave"))
        await self.stop(names)
        await self.cli(*told("deploy.md", "remove", {"three": "two"}))
        return ["one"]


class Pods(Guide):
    """Machines that are pods behind the headless Service `nodes` of kubernetes.md.

    A pod has a new address after each restart, and a name of its own in DNS.
    """

    names = ("nodes-0", "nodes-1", "nodes-2")
    moves = True

    def publish(self):
        search = f"search {ZONE} svc.cluster.local cluster.local"
        resolver = f"nameserver {SWITCH}\n{search}\noptions ndots:5\n"
        Path("/etc/resolv.conf").write_text(resolver)
        pods = {}
        for name, machine in self.machines.items():
            own = f"{machine.address} {name}.nodes.{ZONE} {name}\n"
            (machine.folder / "hosts").write_text(f"127.0.0.1 localhost\n{own}")
            (machine.folder / "resolv.conf").write_text(resolver)
            if machine.address:
                pods[f"{name}.nodes.{ZONE}."] = machine.address
        self.name_server.records = {
            (f"nodes.{ZONE}.", "A"): [*pods.values()],
            (f"_cluster._tcp.nodes.{ZONE}.", "SRV"): [f"0 33 {PORT} {x}" for x in pods],
            **{(name, "A"): [address] for name, address in pods.items()},
        }

    async def stop(self, names):
        await super().stop(names)
        for name in names:
            self.machines[name].address = ""
        self.publish()


class Kubernetes(Pods):
    """docs/how-to/kubernetes.md: the pods of the StatefulSet."""

    def __init__(self, folder):
        super().__init__(folder)
        self.manifest = Manifest()
        operator = base64.b64encode(secrets.token_bytes(33)).decode()
        self.secrets = {"cookie": self.cookie, "operator": operator}

    def command(self, machine):
        state = machine.folder / "state"
        state.mkdir(exist_ok=True)
        variables = self.manifest.environment(machine.name, self.secrets)
        changes = {"/var/lib/nodes": state}
        variables["CLUSTERKIT_STATE"] = replaced(variables["CLUSTERKIT_STATE"], changes)
        program, *words = self.manifest.command
        assert program == "cluster-cli"
        return [CLI, *words], variables

    def host(self, machine):
        return f"{machine.name}.nodes"

    async def check_health(self, machine):
        for path, port in self.manifest.probes.values():
            url = f"http://{machine.address}:{port}{path}"
            await trio.to_thread.run_sync(get, url)

    async def take_out(self, names):
        members = await super().take_out(names)
        [state] = re.findall(r"shows it as `(\w+)`", text_of("kubernetes.md"))
        at_first = ["-H", self.machines["nodes-0"].address]
        shown = {x["id"]: x["state"] for x in await self.cli(*at_first, "members")}
        assert shown == {"nodes-0": "alive"} | dict.fromkeys(names, state)
        command = told("kubernetes.md", "remove", {"nodes-3": names[-1]})
        # The operator runs it in a pod; here the address leads there.
        await self.cli(*at_first, *command)
        members.remove(names[-1])
        return members


class EmptyDir(Kubernetes):
    """The same pods, whose state files are deleted with them."""

    async def stop(self, names):
        await super().stop(names)
        for name in names:
            self.forget(self.machines[name])


class Leaving(Kubernetes):
    """The same pods with `CLUSTERKIT_ON_EXIT=leave`, as the page proposes."""

    stays = False

    def command(self, machine):
        words, variables = super().command(machine)
        [setting] = re.findall(
            "`CLUSTERKIT_ON_EXIT=([a-z]+)`", text_of("kubernetes.md")
        )
        return words, variables | {"CLUSTERKIT_ON_EXIT": setting}

    async def take_out(self, names):
        return await Guide.take_out(self, names)


class Program(Guide):
    """docs/how-to/discovery.md: its program, with one source after the other."""

    source = "True"
    stays = False  # it has no state file

    def __init__(self, folder):
        super().__init__(folder)
        self.cookie = "monster"

    def command(self, machine):
        program = machine.folder / "program.py"
        changes = {
            '"foo"': repr(machine.name),
            "discover=True": f'actors={{"counter": Counter}}, discover={self.source}',
        }
        main = replaced(block("discovery.md", "python", "discover=True"), changes)
        program.write_text(f"{IMPORTS}\n{main}\ntrio.run(main)\n")
        return [sys.executable, program], {"PYTHONPATH": f"{ROOT}:{machine.folder}"}


class Beacons(Program):
    """The command of the page. It has a state file."""

    stays = True

    def command(self, machine):
        words = told("discovery.md", "run foo", {"foo": machine.name})
        actor = f"--actor={self.actor}=app.counter:Counter"
        return [CLI, *words, actor], {"CLUSTERKIT_COOKIE": self.cookie}

    def forget(self, machine):
        shutil.rmtree(machine.folder / ".local")


class SeedFile(Program):
    """`SeedFile` with a line for each node."""

    @property
    def source(self):
        return f'SeedFile("{self.folder}/nodes")'

    def publish(self):
        lines = [f"{name}@{m.address}:{PORT}\n" for name, m in self.machines.items()]
        (self.folder / "nodes").write_text("".join(lines))


class MasterList(Program):
    """`MasterList` with a list on a web server, which the operator maintains."""

    source = f'MasterList("http://{SWITCH}:8080/nodes.json")'

    def publish(self):
        web = self.folder / "web"
        if not web.exists():
            web.mkdir()
            server = [sys.executable, "-m", "http.server", "8080", "--bind", SWITCH]
            log = (self.folder / "web.log").open("w")
            # It ends with the namespaces.
            subprocess.Popen([*server, "--directory", web], stdout=log, stderr=log)
        nodes = [
            {"id": name, "host": machine.address, "port": PORT}
            for name, machine in self.machines.items()
        ]
        (web / "nodes.json").write_text(json.dumps({"nodes": nodes}))


class Dns(Program, Pods):
    """The program for Kubernetes, with the headless Service."""

    def command(self, machine):
        program = machine.folder / "program.py"
        changes = {"discover=": 'actors={"counter": Counter}, discover='}
        main = replaced(block("discovery.md", "python", 'Dns("nodes")'), changes)
        program.write_text(f"{IMPORTS}\n{main}\ntrio.run(main)\n")
        return [sys.executable, program], {
            "PYTHONPATH": f"{ROOT}:{machine.folder}",
            "HOSTNAME": machine.name,
        }


class DnsSrv(Program, Pods):
    """`DnsSrv` with the port of the headless Service."""

    source = f'DnsSrv("_cluster._tcp.nodes.{ZONE}")'


def get(url):
    with urllib.request.urlopen(url, timeout=5) as answer:
        return answer.read()


async def follow(guide, steps, quiet):
    """Follow the steps, each from a whole cluster."""
    names = list(guide.names)
    first, *others = names

    async def whole(what, live=names, members=names, quiet=quiet):
        began = trio.current_time()
        await guide.up(live)
        ready = trio.current_time()
        await guide.whole(live, members)
        now = trio.current_time()
        print(f"{what}: up after {ready - began:.1f} s, ", end="")
        print(f"whole {now - ready:.1f} s later", flush=True)
        if quiet:
            await check_logs(guide, live, what, quiet)

    await guide.start(names)
    await whole("start")
    if "roll" in steps:
        for name in reversed(names):
            await guide.stop([name])
            await guide.start([name])
            await whole(f"restart of {name}", quiet=quiet if name == first else 0)
    if "move" in steps:
        await guide.stop(names)
        await guide.start(names, moves=True)
        await whole("all at new addresses")
    if "swap" in steps:
        addresses = [guide.machines[name].address for name in names]
        await guide.stop(names)
        await guide.start(names, at=[*addresses[1:], addresses[0]])
        await whole("all at each other's addresses")
    if "forget" in steps:
        await guide.stop(names)
        for name in names:
            guide.forget(guide.machines[name])
        await guide.start(names, moves=True)
        await whole("all at new addresses, without state files")
    if "scale" in steps:
        members = await guide.take_out(others)
        await whole("down to one", [first], members)
        await guide.start(others)
        await whole("up to three")
    await guide.stop(names)


async def check_logs(guide, live, what, quiet):
    """Check that no node warns once the step is over."""
    await trio.sleep(SETTLED)
    before = {name: len(guide.machines[name].log()) for name in live}
    await trio.sleep(quiet)
    for name in live:
        lines = guide.machines[name].log()[before[name] :].splitlines()
        warnings = [x for x in lines if " INFO " not in x and not re.search(BUSY, x)]
        assert not warnings, f"{name} goes on warning after {what}: {warnings}"


async def main(guide, folder, quiet, *steps):
    folder = Path(folder)
    make_switch(folder)
    followed = GUIDES[guide](folder)
    if float(quiet):
        followed.name_server.keeps = 30  # as CoreDNS in Kubernetes
    async with trio.open_nursery() as nursery:
        await nursery.start(followed.name_server.serve)
        await follow(followed, steps or STEPS, float(quiet))
        nursery.cancel_scope.cancel()


STEPS = ("roll", "move", "swap", "forget", "scale")
GUIDES = {
    "deploy": Deploy,
    "kubernetes": Kubernetes,
    "empty-dir": EmptyDir,
    "leave": Leaving,
    "program": Program,
    "beacons": Beacons,
    "seed-file": SeedFile,
    "master-list": MasterList,
    "dns": Dns,
    "srv": DnsSrv,
}

if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
