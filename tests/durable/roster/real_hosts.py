"""Real processes of `cluster-cli run` for the tests of the roster."""

import signal
import subprocess
import sys
from collections import Counter
from itertools import count, islice

import trio
from trio.to_thread import run_sync

from clusterkit import create_client
from tests.durable.hosts import COOKIE, environment, until_hosted_by
from tests.waiting import eventually

APP = """
import trio
from clusterkit import DurableEntity, call, task

class Export(DurableEntity[int], kind="export"):
    @call
    async def begin(self) -> None:
        self.state += 1
        await self.write.start()

    @task(durable=True, attempts=100)
    async def write(self, run) -> None:
        with open("starts", "a") as file:
            file.write(f"{self.key} {self.node.name}\\n")
        await trio.sleep_forever()
"""

PATIENT = {"CLUSTERKIT_CONFIG_DEAD_AFTER": "600"}
"""No host looks dead on a busy machine, and no test outlasts the patience of a row."""


class Site:
    """Hosts whose tasks never end and note each start."""

    def __init__(self, folder, store):
        self.folder, self.store = folder, store
        self.addresses, self.processes = {}, {}
        (folder / "app.py").write_text(APP)
        (folder / "starts").touch()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.processes.values():
            process.kill()
            process.communicate()

    async def start(self, name, *options, port=0, inside=(), variables=PATIENT):
        """Start a host; `inside` is a command that runs it."""
        words = ["run", name, "--port", str(port), "--store", self.store]
        words += ["--state", f"{name}.state", "--entity", "app:Export", *options]
        with (self.folder / f"{name}.log").open("a") as log:
            process = self.processes[name] = subprocess.Popen(  # noqa: ASYNC220
                [*inside, sys.executable, "-m", "clusterkit", *words],
                cwd=self.folder,
                env=environment() | variables,
                stdout=subprocess.PIPE,
                stderr=log,
            )
        await trio.lowlevel.wait_readable(process.stdout)
        ready = process.stdout.readline().decode()
        assert f" {name}@" in ready, self.log(name)
        self.addresses[name] = ready.split()[1]

    async def start_all(self, names, *options, **how):
        async def start(name):
            await self.start(name, *options, **how)

        async with trio.open_nursery() as nursery:
            for name in names:
                nursery.start_soon(start, name)

    async def end(self, name, number=signal.SIGTERM):
        process = self.processes[name]
        process.send_signal(number)
        await run_sync(process.communicate, None, 60)
        assert process.returncode == (-number if number == signal.SIGKILL else 0)
        del self.processes[name], self.addresses[name]

    def client(self, name, **options):
        """Return a client that is told of only one host."""
        nodes = [self.addresses[name]]
        return create_client("web", nodes=nodes, cookie=COOKIE, **options)

    async def begin(self, names, each=2, **options):
        """Wait until the hosts are one ring, and begin tasks on each; return their keys."""
        async with self.client(names[0], **options) as client:

            def keys_of(name):
                keys = map(str, count())
                own = (k for k in keys if client.owner(k, kind="export").id == name)
                return [*islice(own, each)]

            await until_hosted_by(client, "export", [*map(str, range(200))], names)
            keys = {name: keys_of(name) for name in names}
            for name in names:
                for key in keys[name]:
                    await client.call(f"export/{key}", "begin")
                await self.until_started(keys[name], name)
        return keys

    def starts(self):
        """Return how often each task has started, by its key and host."""
        lines = (self.folder / "starts").read_text().splitlines()
        return Counter(tuple(line.split()) for line in lines)

    def starts_of(self, keys):
        return sum(times for (key, _), times in self.starts().items() if key in keys)

    async def until_started(self, keys, name):
        await eventually(lambda: {(key, name) for key in keys} <= {*self.starts()})

    def log(self, name):
        return (self.folder / f"{name}.log").read_text()

    async def until_logged(self, name, event):
        """Return the first line of a host's log with this event."""

        def lines():
            return [
                line for line in self.log(name).splitlines() if event in line.split()
            ]

        return (await eventually(lines))[0]
