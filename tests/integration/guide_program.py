"""Follows a guide with three machines: restarts them, moves them, takes some away.

    python -m tests.integration.guide_program GUIDE FOLDER QUIET [STEP…]

Run it in `machines.ALONE`. Where a guide deploys hosts, a client calls their entities
all through the rolling restart, and no call may fail. The program prints how long the
cluster took to be whole again after each step, and fails if it was not. With `QUIET`, the
log has to be free of warnings for so many seconds after each step: a warning that repeats
comes once a minute at least.
"""

from __future__ import annotations

import base64
import json
import os
import re
import secrets
import shutil
import signal
import subprocess
import sys
import urllib.request
from contextlib import asynccontextmanager, suppress
from itertools import count
from pathlib import Path

import trio

from clusterkit import Tls, create_client
from clusterkit.cli.client import open_client
from clusterkit.cli.destination import destination
from clusterkit.errors import ClusterError
from clusterkit.names import Address

from .guide_pages import (
    DEPLOY,
    KEPT,
    Manifest,
    Unit,
    block,
    cookie_steps,
    replaced,
    text_of,
    told,
    with_dns,
)
from .guide_shop import Cart
from .machines import (
    ROOT,
    SWITCH,
    Machine,
    NameServer,
    forget_neighbours,
    make_switch,
    run,
)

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
        keeps_state: Whether a node has a state file that outlasts a restart.
        moves: Whether a node has another address after each restart.
        network: The beginning of each address.
        tls: What a client needs, if the nodes use TLS.
    """

    names = ("one", "two", "three")
    actor = "counter"
    stays = True
    keeps_state = True
    moves = False
    network = "10.77.0."
    tls = None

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
            shutil.copy(ROOT / "tests/integration/guide_shop.py", machine.folder)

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
                machine.move(f"{self.network}{self._last_address}")
        self.publish()
        forget_neighbours(self.machines.values())
        for machine in machines:
            words, variables = self.command(machine)
            await machine.start(words, variables)

    async def stop(self, names):
        async with trio.open_nursery() as nursery:
            for name in names:
                nursery.start_soon(self.end, self.machines[name])
        self.publish()

    async def end(self, machine):
        await machine.stop()

    async def roll(self):
        """Restart the nodes one by one."""
        for name in reversed(self.names):
            await self.stop([name])
            await self.start([name])
            await self.up([name])
            await self.whole(self.names, self.names)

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
                rows = await node.call("nodes", {}, 5)
                ring = {(machine_of(row["id"]), row["host"]) for row in rows}
                places = {(each, self.host(self.machines[each])) for each in live}
                if {each for each, _ in ring} != set(members) or not places <= ring:
                    return f"ring {sorted(ring)}"
                states = {
                    row["id"]: row["state"] for row in await node.call("members", {}, 5)
                }
                alive = {machine_of(x) for x in states if states[x] == "alive"}
                if alive != set(live):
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
        options = {
            "hostname": host,
            "node_port": PORT,
            "instance": name,
            "timeout": 5.0,
        }
        if tls := self.tls:
            options |= {
                "tls_cert": tls.certificate,
                "tls_key": tls.key,
                "tls_ca": tls.ca,
            }
        return open_client(
            destination(options, print, {"CLUSTERKIT_COOKIE": self.cookie})
        )

    @asynccontextmanager
    async def web_process(self, nodes):
        """Yield a client that calls entities. No call may fail, or count twice."""
        waits, is_over = [], False

        async def load(cart):
            for total in count(1):
                began = trio.current_time()
                assert await cart.call(Cart.add) == total
                waits.append(trio.current_time() - began)
                if is_over:
                    return
                await trio.sleep(0.1)

        async with (
            create_client(
                "web", nodes=nodes, cookie=self.cookie, tls=self.tls
            ) as client,
            trio.open_nursery() as nursery,
        ):
            for key in range(12):
                await client.entity(Cart, key).call(Cart.total)
                nursery.start_soon(load, client.entity(Cart, key))
            yield client
            is_over = True
        print(f"{len(waits)} calls, the longest of {max(waits):.1f} s", flush=True)


def machine_of(node):
    """Return the machine of a node, which may be a worker."""
    return node.partition(".")[0]


class Deploy(Guide):
    """docs/guide/deploy.md: the systemd unit, whose hosts meet through their store."""

    unit_block = ("ini", "cluster-cli run")
    own_changes = {
        "shop:Order --entity shop:Router": "guide_shop:Cart",
        "quotes=shop:Quotes": "counter=app.counter:Counter",
    }
    clean_status = 0

    def command(self, machine):
        cookie = machine.folder / "cookie"
        cookie.write_text(self.cookie)
        cookie.chmod(0o600)
        (machine.folder / "state").mkdir(exist_ok=True)
        unit = self.unit(machine)
        return unit.command, unit.environment

    def unit(self, machine):
        changes = {
            "/opt/shop/.venv/bin": CLI.parent,
            "/var/lib/shop": machine.folder / "state",
            "/etc/shop/cookie": machine.folder / "cookie",
            "postgresql://shop@db.example.org/shop": self.folder / "shop.db",
            "%l": machine.name,
        }
        return Unit(*self.unit_block, self.own_changes | changes)

    async def end(self, machine):
        unit = self.unit(machine)
        await machine.stop(unit.kill_mode, unit.stop_timeout, self.clean_status)

    async def roll(self):
        """Restart each machine while a step's subprocess runs there."""
        nodes = [f"{name}@{name}.example.org:{PORT}" for name in self.names[:2]]
        async with self.web_process(nodes) as client:
            for name in reversed(self.names):
                folder = self.machines[name].folder
                await self._begin_step(client, folder)
                (folder / "go on").touch()
                await self.stop([name])
                assert (folder / "finished").exists(), "the subprocess was killed"
                await self.start([name])
                await self.up([name])

    async def _begin_step(self, client, folder):
        with trio.fail_after(60):
            for number in count():
                cart = client.entity(Cart, f"{folder.name}-{number}")
                await cart.call(Cart.order_at, str(folder))
                await trio.sleep(0.1)
                if (folder / "begun").exists():
                    return

    def publish(self):
        lines = {
            name: f"{machine.address} {name}.example.org {name}\n"
            for name, machine in self.machines.items()
            if machine.address
        }
        Path("/etc/hosts").write_text("".join(lines.values()))
        for name, machine in self.machines.items():
            # Debian gives a machine's own name such an address.
            own = f"127.0.0.1 localhost\n127.0.1.1 {name}.example.org {name}\n"
            others = "".join(line for other, line in lines.items() if other != name)
            (machine.folder / "hosts").write_text(own + others)

    async def take_out(self, names):
        assert names == ["two", "three"]  # the page takes out three
        await self.cli(*told(DEPLOY, "leave"))
        await self.stop(names)
        await self.cli(*told(DEPLOY, "remove", {"three": "two"}))
        return ["one"]


class Workers(Deploy):
    """The same unit with `--workers`."""

    names = ("one", "two")
    own_changes = Deploy.own_changes | {"--port": "--workers 2 --port"}


class Uvicorn(Deploy):
    """The page's unit for uvicorn, which has seeds and advertises its machine's name."""

    names = ("one", "two")
    unit_block = ("text", "ExecStart=")
    own_changes = {"%H": "%l.example.org", "carts:app": "--factory guide_shop:web_app"}
    clean_status = -signal.SIGTERM  # uvicorn raises it again, which systemd accepts

    def host(self, machine):
        return f"{machine.name}.example.org"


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
        kind = "AAAA" if ":" in self.network else "A"
        self.name_server.records = {
            (f"nodes.{ZONE}.", kind): [*pods.values()],
            (f"_cluster._tcp.nodes.{ZONE}.", "SRV"): [f"0 33 {PORT} {x}" for x in pods],
            **{(name, kind): [address] for name, address in pods.items()},
        }

    async def stop(self, names):
        await super().stop(names)
        for name in names:
            self.machines[name].unplug()
        self.publish()


class Kubernetes(Pods):
    """docs/how-to/kubernetes.md: the pods of the StatefulSet."""

    def __init__(self, folder):
        super().__init__(folder)
        self.manifest = Manifest()
        operator = base64.b64encode(secrets.token_bytes(33)).decode()
        self.secrets = {"cookie": self.cookie, "operator": operator}
        self.secrets["store"] = str(folder / "shop.db")

    def command(self, machine):
        state = machine.folder / "state"
        state.mkdir(exist_ok=True)
        variables = self.manifest.environment(
            machine.name, machine.address, self.secrets
        )
        variables["CLUSTERKIT_ENTITIES"] = "guide_shop:Cart"
        variables["CLUSTERKIT_ACTORS"] = "counter=app.counter:Counter"
        changes = {"/var/lib/nodes": state}
        variables["CLUSTERKIT_STATE"] = replaced(variables["CLUSTERKIT_STATE"], changes)
        program, *words = self.manifest.command
        assert program == "cluster-cli"
        return [CLI, *words], variables

    async def roll(self):
        """Replace the pods as Kubernetes does, with step 1 of a cookie's rotation."""
        self.secrets["cookie"] = cookie_steps(self.cookie, secrets.token_urlsafe())[0]
        before, self.name_server.keeps = self.name_server.keeps, KEPT
        async with self.web_process(self.manifest.nodes):
            for name in reversed(self.names):
                await self.stop([name])
                await self.start([name])
                await self._until_ready(self.machines[name])
        self.name_server.keeps = before

    async def _until_ready(self, machine):
        path, port = self.manifest.probes["readiness"]
        url = f"http://{Address(machine.address, port)}{path}"
        with trio.fail_after(120):
            while True:
                await trio.sleep(self.manifest.readiness_period)
                machine.check()
                with suppress(OSError):
                    return await trio.to_thread.run_sync(get, url)

    async def check_health(self, machine):
        for path, port in self.manifest.probes.values():
            url = f"http://{Address(machine.address, port)}{path}"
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


class Ipv6Tls(Kubernetes):
    """The same pods with IPv6 addresses, DNS, and the recipe of tls.md."""

    network = "fd77::"

    def __init__(self, folder):
        super().__init__(folder)
        run("ip", "addr", "add", f"{self.network}1/64", "dev", "switch", "nodad")
        tls = block("tls.md", "text", "volumes:")
        self.manifest = Manifest(with_dns() + tls)
        for made in ("ca.key", "foo.key", "tool.key"):
            script = block("tls.md", "sh", f"-keyout {made}")
            run("sh", "-ec", f'cd "$0"\n{script}', folder)
        (folder / "foo.key").chmod(0o644)  # as in a mounted Secret
        own = {"certificate": folder / "tool.pem", "key": folder / "tool.key"}
        self.tls = Tls(**own, ca=folder / "ca.pem")

    def command(self, machine):
        words, variables = super().command(machine)
        [line] = re.findall("With IPv6, .*", text_of("kubernetes.md"))
        variables |= dict(re.findall(r"`(\w+)=([^`]+)`", line))
        folder = str(self.folder)
        return words, {
            k: v.replace("/etc/nodes-tls", folder) for k, v in variables.items()
        }

    async def roll(self):
        await super().roll()
        machine = self.machines["nodes-0"]
        variables = {"PYTHONPATH": str(ROOT), **self.command(machine)[1]}
        words = told("kubernetes.md", "remove")
        in_pod = [shutil.which("ip"), "netns", "exec", machine.name, CLI]
        await trio.run_process([*in_pod, *words], env=variables, capture_stdout=True)


class EmptyDir(Kubernetes):
    """The same pods, whose state files are deleted with them."""

    keeps_state = False
    roll = Guide.roll  # without its file, a pod is ready before it has met the others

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
    stays = keeps_state = False

    def command(self, machine):
        program = machine.folder / "program.py"
        changes = {
            '"foo"': repr(machine.name),
            "discover=True": f'actors={{"counter": Counter}}, discover={self.source}',
        }
        main = replaced(block("discovery.md", "python", "discover=True"), changes)
        program.write_text(f"{IMPORTS}\n{main}\ntrio.run(main)\n")
        return [sys.executable, program], {
            "PYTHONPATH": f"{ROOT}:{machine.folder}",
            "CLUSTERKIT_COOKIE": self.cookie,
        }


class Beacons(Program):
    """The command of the page. It has a state file."""

    stays = keeps_state = True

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
            "CLUSTERKIT_COOKIE": self.cookie,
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

    async def whole(what, live=names, members=names):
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
        await guide.roll()
        await whole("rolling restart")
    if "move" in steps:
        await guide.stop(names)
        await guide.start(names, moves=True)
        await whole("all at new addresses")
    if "swap" in steps:
        addresses = [guide.machines[name].address for name in names]
        await guide.stop(names)
        await guide.start(names, at=[*addresses[1:], addresses[0]])
        await whole("all at each other's addresses")
    if "forget" in steps and guide.keeps_state:  # or it would repeat "move"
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
        followed.name_server.keeps = KEPT
    async with trio.open_nursery() as nursery:
        await nursery.start(followed.name_server.serve)
        await follow(followed, steps or STEPS, float(quiet))
        nursery.cancel_scope.cancel()


STEPS = ("roll", "move", "swap", "forget", "scale")
GUIDES = {
    "deploy": Deploy,
    "workers": Workers,
    "uvicorn": Uvicorn,
    "kubernetes": Kubernetes,
    "ipv6-tls": Ipv6Tls,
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
