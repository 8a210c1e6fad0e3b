"""Machines on a switch of their own, simulated by Linux network namespaces.

The program that uses this module has to run in `ALONE`: namespaces that have no way to
any other network, and that end with it.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from math import inf

import dns.flags
import dns.message
import dns.rcode
import dns.rrset
import trio

ALONE = [
    *("unshare", "--user", "--map-root-user", "--net", "--mount", "--pid", "--fork"),
    *("--kill-child", "--mount-proc", "--"),
]
SWITCH = "10.77.0.1"
ENTER = """
mount --bind "$0/hosts" /etc/hosts && mount --bind "$0/resolv.conf" /etc/resolv.conf &&
cd "$0" && exec "$@"
"""


def can_be_alone():
    if not shutil.which("unshare") or not shutil.which("ip"):
        return False
    make = (
        "mount -t tmpfs tmpfs /run && ip link add switch type bridge && ip netns add x"
    )
    done = subprocess.run([*ALONE, "sh", "-c", make], check=False, capture_output=True)
    return done.returncode == 0


def run(*words):
    subprocess.run(words, check=True, capture_output=True)


def make_switch(folder):
    """Make the switch. This program is connected to it, too, at the address `SWITCH`."""
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", "switch", "type", "bridge")
    run("ip", "addr", "add", f"{SWITCH}/16", "dev", "switch")
    run("ip", "link", "set", "switch", "up")
    for name in ("hosts", "resolv.conf"):
        (folder / name).write_text("")
        run("mount", "--bind", str(folder / name), f"/etc/{name}")


class Machine:
    """A machine with a folder, an address and, while it runs, one program.

    Attributes:
        folder: Its files: `hosts`, `resolv.conf`, `log`, and those of the program.
        address: Its IP address.
    """

    def __init__(self, name, folder):
        self.name = name
        self.folder = folder / name
        self.folder.mkdir()
        self.address = ""
        self.process = None
        for file in ("hosts", "resolv.conf", "log", "output"):
            (self.folder / file).write_text("")
        run("ip", "netns", "add", name)
        run("ip", "-n", name, "link", "set", "lo", "up")
        end = ["peer", "name", "eth0", "netns", name]
        run("ip", "link", "add", f"to-{name}", "type", "veth", *end)
        run("ip", "link", "set", f"to-{name}", "master", "switch", "up")

    def move(self, address):
        """Give the machine another address."""
        run("ip", "-n", self.name, "addr", "flush", "dev", "eth0")
        run("ip", "-n", self.name, "addr", "add", f"{address}/16", "dev", "eth0")
        run("ip", "-n", self.name, "link", "set", "eth0", "up")
        run("ip", "-n", self.name, "route", "replace", "default", "via", SWITCH)
        self.address = address

    async def start(self, command, environment):
        assert self.process is None
        path = {"PATH": os.environ["PATH"], "HOME": str(self.folder)}
        words = ["ip", "netns", "exec", self.name, "sh", "-c", ENTER, str(self.folder)]
        with (
            (self.folder / "output").open("ab") as output,
            (self.folder / "log").open("ab") as log,
        ):
            self.process = await trio.lowlevel.open_process(
                [*words, *command], env=path | environment, stdout=output, stderr=log
            )

    async def stop(self):
        """End the program as systemd and Kubernetes do, with SIGTERM."""
        self.check()
        self.process.terminate()
        with trio.fail_after(60):
            status = await self.process.wait()
        assert status == 0, f"{self.name} ended with status {status}: {self.log()}"
        self.process = None

    def check(self):
        """Check that the program runs."""
        status = self.process.poll()
        assert status is None, f"{self.name} has ended with {status}: {self.log()}"

    def log(self):
        return (self.folder / "log").read_text()


def forget_neighbours(machines):
    """Have each machine ask anew who has an address, as routers tell them."""
    run("ip", "neigh", "flush", "all")
    for machine in machines:
        run("ip", "-n", machine.name, "neigh", "flush", "all")


class NameServer:
    """A name server at `SWITCH`.

    Like CoreDNS, it may keep each answer for a while, also that a name is unknown.

    Attributes:
        records: The data of the records, by name and type.
        keeps: Seconds for which it repeats an answer.
    """

    def __init__(self, keeps=0.0):
        self.records = {}
        self.keeps = keeps
        self._kept = {}

    async def serve(self, task_status=trio.TASK_STATUS_IGNORED):
        sock = trio.socket.socket(type=trio.socket.SOCK_DGRAM)
        await sock.bind((SWITCH, 53))
        task_status.started()
        while True:
            data, where = await sock.recvfrom(2048)
            await sock.sendto(self._answer(dns.message.from_wire(data)), where)

    def _answer(self, query):
        answer = dns.message.make_response(query)
        answer.flags |= dns.flags.AA | dns.flags.RA
        (question,) = query.question
        name, kind = question.name.to_text(), dns.rdatatype.to_text(question.rdtype)
        data, is_known = self._look_up(name, kind)
        if data:
            answer.answer.append(dns.rrset.from_text(name, 5, "IN", kind, *data))
        elif not is_known:
            answer.set_rcode(dns.rcode.NXDOMAIN)
        return answer.to_wire()

    def _look_up(self, name, kind):
        now = trio.current_time()
        came, found = self._kept.get((name, kind), (-inf, None))
        if now - came >= self.keeps:
            is_known = any(name == known for known, _ in self.records)
            found = (self.records.get((name, kind), []), is_known)
            self._kept[name, kind] = (now, found)
        return found
