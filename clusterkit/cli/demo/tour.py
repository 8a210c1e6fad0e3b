"""`cluster-cli demo`: three nodes, a call, killed nodes, and money that is not lost.

The nodes are processes of `cluster-cli run` on loopback; they end with the demo, even if
it is killed. Their state files and their store are in a temporary folder, which is deleted
at the end. Everything that the demo prints is read from the running cluster.
"""

from __future__ import annotations

import secrets
import signal
import socket
import subprocess
import sys
import tempfile
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.cli.client import Client, Destination, open_client
from clusterkit.cli.demo.bank import CUSTOMERS, OPENING_BALANCE
from clusterkit.cli.output.printer import OK
from clusterkit.cli.output.ring_picture import bar
from clusterkit.cluster.cookies.lookup import COOKIE_VARIABLE
from clusterkit.errors import ClusterError, ConfigError, NodeDown
from clusterkit.names import Address
from clusterkit.processes.import_path import (
    environment_with_import_path,
    python_command,
)
from clusterkit.runtime.crash_barrier import collapsed_groups

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from clusterkit.cli.output.printer import Output

NAMES: Final = ("foo", "bar", "baz")

ACTORS: Final = tuple(
    f"--actor={name.lower()}=clusterkit.cli.demo_actors:{name}"
    for name in ("Counter", "Journal", "Guide")
)

BANK: Final = tuple(
    f"--entity={__package__}.bank:{name}" for name in ("Account", "Order")
)

ORDER: Final = "order/5"
"""An order that baz hosts, because of the hash of its key."""

TRANSFERS: Final = 10
"""How many transfers each customer makes."""

SUGGESTIONS: Final = ("tasks", "call order/6 confirm", "show account/bob")

STEP_TIMEOUT: Final = 30.0
"""Seconds that each step may take; on an idle machine a failover takes a few."""

START_TIMEOUT: Final = 60.0
"""Seconds that a node may take to start; its first start also compiles the modules."""

LOOK: Final = 0.02
"""Seconds between two checks of another process."""


@dataclass(slots=True)
class NodeProcess:
    """A node of the demo, and its process."""

    name: str
    port: int
    folder: Path
    cookie: str = field(repr=False)
    process: subprocess.Popen[bytes] | None = None
    options: tuple[str, ...] = ACTORS
    variables: dict[str, str] = field(default_factory=dict, repr=False)

    @property
    def address(self) -> str:
        """The node's address, as `--meet` takes it."""
        return f"{self.name}@127.0.0.1:{self.port}"

    def start(self) -> None:
        """Start the process; do not wait until the node is ready."""
        state, store = self.folder / f"{self.name}.state", self.folder / "store.db"
        with (self.folder / f"{self.name}.log").open("ab") as log:
            self.process = subprocess.Popen(  # noqa: S603 - our own program
                [
                    *(*python_command(), "-m", f"{__package__}.node"),
                    *(str(self.folder), "run", self.name),
                    *(f"--port={self.port}", f"--state={state}", f"--store={store}"),
                    *(*BANK, *self.options),
                ],
                stdin=subprocess.PIPE,  # it ends with this process
                stdout=log,
                stderr=log,
                env=_environment() | self.variables | {COOKIE_VARIABLE: self.cookie},
                # In the same session, Ctrl-C at the prompt would end the nodes, too.
                start_new_session=True,
            )

    def kill(self) -> None:
        """Kill the process, as a power cut would."""
        if self.process is not None:
            self.process.send_signal(signal.SIGKILL)
            self._reap(self.process)

    def stop(self) -> None:
        """Shut the node down; kill it after two seconds."""
        if self.process is None:
            return
        self.process.terminate()
        try:
            self.process.wait(2.0)
        except subprocess.TimeoutExpired:
            self.kill()
        else:
            self._reap(self.process)

    def _reap(self, process: subprocess.Popen[bytes]) -> None:
        process.wait()
        if process.stdin is not None:
            process.stdin.close()
        self.process = None


def _environment() -> dict[str, str]:
    """Return the environment for the nodes, without the settings of a real cluster."""
    variables = environment_with_import_path()
    return {k: v for k, v in variables.items() if not k.startswith("CLUSTERKIT_")}


class Demo:
    """The steps of the demo.

    Args:
        nodes: The three nodes by name.
    """

    def __init__(
        self, nodes: dict[str, NodeProcess], cookie: str, tell: Callable[[str], None]
    ) -> None:
        self._nodes = nodes
        self._cookie = cookie
        self._tell = tell

    def destination(self, name: str) -> Destination:
        """Return how to connect to a node."""
        return Destination(
            address=Address("127.0.0.1", self._nodes[name].port),
            cookies=(self._cookie.encode(),),
            instance=name,
        )

    async def play(self) -> None:
        """Run all steps.

        Raises:
            ClusterError: A step took too long.
        """
        self._title(
            "Three processes, each a node with three actors; they share a SQLite file"
        )
        for node in self._nodes.values():
            node.start()
        async with self._client("foo") as foo:
            await self._meet(foo)
            await self._call(foo)
            await self._queue(foo)
            await self._heal(foo)
            await self._bank(foo)

    async def _meet(self, foo: Client) -> None:
        for name in self._nodes:
            async with self._client(name):
                self._tell(f"  {self._nodes[name].address} is ready")
        self._title("foo meets bar and baz: gossip makes them one ring")
        for name in NAMES[1:]:
            node = self._nodes[name]
            await self._timed(foo, "meet", id=name, host="127.0.0.1", port=node.port)
            self._tell(f"  foo> meet {name} 127.0.0.1 {node.port}")
        for name in self._nodes:
            await self._until(f"{name} to know all three", self._sees, name, 3)
        await self._show_ring(foo)

    async def _call(self, foo: Client) -> None:
        self._title("An actor on foo casts and calls the counter on bar")
        self._tell("  await counter.cast(Counter.reset)")
        total = await self._ask(foo, "guide", "count", "bar", 5)
        self._tell(f"  await counter.call(Counter.add, 5)      -> {total}")
        total = await self._ask(foo, "counter@baz", "add", 7)
        self._tell(f"  foo> call counter@baz add 7             -> {total}")

    async def _queue(self, foo: Client) -> None:
        bar = self._nodes["bar"]
        self._kill(bar)
        await self._until("foo to notice", self._link_is_down, foo, "bar")
        await self._ask(foo, "guide", "note", "bar", 1, 10)
        [link] = [
            x for x in await foo.call("links", {}, STEP_TIMEOUT) if x["node"] == "bar"
        ]
        # The outbox may also have a message of the ring.
        if link["outbox"] < 10:
            raise ClusterError(f"foo has only {link['outbox']} messages queued for bar")
        self._tell("  foo casts 1 to 10 to bar's journal: 10 queued")
        bar.start()
        async with self._client("bar") as restarted:
            self._tell("  bar is back, from its state file")
            await self._until("the casts", self._has_lines, restarted, 10)
            lines = await self._ask(restarted, "journal", "read")
        if lines != list(range(1, 11)):
            raise ClusterError(f"bar's journal reads {lines}")
        self._tell(
            f"  bar's journal: {' '.join(map(str, lines))}  (all, in order, once)"
        )

    async def _heal(self, foo: Client) -> None:
        self._title("The ring heals by itself: bar is a member again")
        for name in self._nodes:
            await self._until(f"{name} to know all three", self._sees, name, 3)
        await self._show_ring(foo)

    async def _bank(self, foo: Client) -> None:
        self._title("Durable entities: an order waits in its saga, and money moves")
        await self._until(f"baz to host {ORDER}", self._is_on_baz, foo, ORDER)
        await self._ask(foo, ORDER, "place", "ann", "bob", 50)
        await self._until(f"{ORDER} to wait", self._waits, foo, ORDER)
        self._tell(f"  {ORDER} on baz has charged ann 50, and waits to be confirmed")
        on_baz = [c for c in CUSTOMERS if await self._is_on_baz(foo, f"account/{c}")]
        self._tell(
            f"  {len(CUSTOMERS)} accounts of {OPENING_BALANCE} pay each other; "
            f"baz hosts {', '.join(on_baz)}"
        )
        expected = dict.fromkeys(CUSTOMERS, OPENING_BALANCE)
        expected["ann"] -= 50
        expected["bob"] += 50
        async with trio.open_nursery() as nursery:
            for customer in CUSTOMERS:
                nursery.start_soon(self._transfer, foo, customer, expected, on_baz[0])
        self._tell(f"  {len(CUSTOMERS) * TRANSFERS} transfers, and no call has failed")
        await self._finish_order(foo)
        self._nodes["baz"].start()
        await self._audit(foo, expected)
        await self._ask(foo, "order/6", "place", "ann", "bob", 25)
        await self._until("order/6 to wait", self._waits, foo, "order/6")
        async with self._client("baz"):
            self._tell("  baz is back, and a second order, order/6, waits in its saga")

    async def _transfer(
        self, foo: Client, payer: str, expected: dict[str, int], killer: str
    ) -> None:
        """Make a customer's transfers; kill baz after half of those of `killer`."""
        random = Random(payer)  # noqa: S311 - no secret
        for number in range(TRANSFERS):
            if payer == killer and number == TRANSFERS // 2:
                self._kill(self._nodes["baz"])
            to = random.choice([c for c in CUSTOMERS if c != payer])
            cents = random.randint(1, 50)
            await self._ask(foo, f"account/{payer}", "transfer", to, cents)
            expected[payer] -= cents
            expected[to] += cents

    async def _finish_order(self, foo: Client) -> None:
        async def has_ended() -> bool:
            return bool(await self._ask(foo, ORDER, "status") != "placed")

        await self._ask(foo, ORDER, "confirm")
        await self._until(f"{ORDER} to end", has_ended)
        status = await self._ask(foo, ORDER, "status")
        if not status.startswith("charged on baz, paid on "):
            raise ClusterError(f"{ORDER} has ended as {status!r}")
        self._tell(f"  foo> call {ORDER} confirm: the saga goes on; {status}")

    async def _audit(self, foo: Client, expected: dict[str, int]) -> None:
        """Check each balance against the answered calls, once no money is in a post."""

        async def is_delivered() -> bool:
            return not (await self._timed(foo, "posts"))["posts"]

        await self._until("the posts", is_delivered)
        found = {c: await self._ask(foo, f"account/{c}", "balance") for c in expected}
        if found != expected:
            raise ClusterError(f"the accounts hold {found}, not {expected}")
        terms = " + ".join(map(str, found.values()))
        self._tell(f"  the sum holds: {terms} = {sum(found.values())}")

    def _kill(self, node: NodeProcess) -> None:
        pid = node.process.pid if node.process else "-"
        self._title(f"kill -9 {node.name} (process {pid})")
        node.kill()

    async def _show_ring(self, foo: Client) -> None:
        for row in await foo.call("ring", {}, STEP_TIMEOUT):
            share = row["share"]
            self._tell(f"  {row['id']}  {share:6.1%}  {bar(share)}")

    async def _ask(self, client: Client, target: str, event: str, *args: Any) -> Any:
        return await self._timed(
            client, "call", target=target, event=event, args=[*args]
        )

    async def _timed(self, client: Client, command: str, **values: Any) -> Any:
        """Send a command that takes a time limit."""
        return await client.call(
            command, {**values, "timeout": STEP_TIMEOUT}, STEP_TIMEOUT
        )

    async def _sees(self, name: str, members: int) -> bool:
        async with self._client(name) as client:
            return len(await client.call("nodes", {}, STEP_TIMEOUT)) == members

    async def _link_is_down(self, client: Client, peer: str) -> bool:
        links = await client.call("links", {}, STEP_TIMEOUT)
        return all(link["state"] != "up" for link in links if link["node"] == peer)

    async def _has_lines(self, client: Client, count: int) -> bool:
        return len(await self._ask(client, "journal", "read")) >= count

    async def _is_on_baz(self, client: Client, entity: str) -> bool:
        shown = await self._timed(client, "show", target=entity)
        return bool(shown["node"] == "baz")

    async def _waits(self, client: Client, order: str) -> bool:
        listed = await self._timed(client, "tasks", of=order)
        return any(task["state"] == "waiting" for task in listed["tasks"])

    async def _until(
        self, what: str, condition: Callable[..., Awaitable[bool]], *args: Any
    ) -> None:
        """Wait until a condition holds in another process."""
        with trio.move_on_after(STEP_TIMEOUT):
            while not await condition(*args):  # noqa: ASYNC110 - in another process
                await trio.sleep(LOOK)
            return
        raise ClusterError(f"waited {STEP_TIMEOUT:g} s for {what}, without success")

    @asynccontextmanager
    async def _client(self, name: str) -> AsyncIterator[Client]:
        """Connect to a node; keep trying until it is ready."""
        async with AsyncExitStack() as stack:
            yield await self._connect(name, stack)

    async def _connect(self, name: str, stack: AsyncExitStack) -> Client:
        deadline = trio.current_time() + START_TIMEOUT
        while True:
            try:
                return await stack.enter_async_context(
                    open_client(self.destination(name))
                )
            except NodeDown as error:
                if trio.current_time() >= deadline:
                    raise ClusterError(
                        f"{name} has not started within {START_TIMEOUT:g} s ({error}); "
                        "if the machine is busy, run the demo again later"
                    ) from error
            self._check_alive(name)
            await trio.sleep(LOOK)

    def _check_alive(self, name: str) -> None:
        process = self._nodes[name].process
        if process is not None and process.poll() is not None:
            log = self._nodes[name].folder / f"{name}.log"
            raise ClusterError(f"{name} could not start:\n{log.read_text()}")

    def _title(self, text: str) -> None:
        self._tell(f"\n{text}")


async def run_demo(output: Output) -> int:
    """Run the demo; on a terminal, open a prompt for the running cluster at the end.

    Returns:
        The exit status.

    Raises:
        ClusterError: A step failed; the text says which.
    """
    cookie = secrets.token_urlsafe(16)
    with tempfile.TemporaryDirectory(prefix="clusterkit-demo-") as folder:
        ports = free_ports(len(NAMES))
        nodes = {
            name: NodeProcess(name, port, Path(folder), cookie)
            for name, port in zip(NAMES, ports, strict=True)
        }
        demo = Demo(nodes, cookie, output.text)
        try:
            with collapsed_groups():
                await demo.play()
            if not sys.stdin.isatty() or not sys.stdout.isatty():
                output.text("\ndemo: ok")
                return OK
            output.text(
                "\nTry these three; `help` lists more, and `exit` ends the demo:"
            )
            output.text("".join(f"  {command}\n" for command in SUGGESTIONS))
            from clusterkit.cli.prompt.repl import interact

            return await interact(demo.destination("foo"), output, Path(folder))
        finally:
            await stop_all(list(nodes.values()))


async def stop_all(nodes: list[NodeProcess]) -> None:
    """Stop all processes at the same time, even if the demo was cancelled."""
    with trio.CancelScope(shield=True):
        async with trio.open_nursery() as nursery:
            for node in nodes:
                nursery.start_soon(partial(trio.to_thread.run_sync, node.stop))


def free_ports(count: int) -> list[int]:
    """Return ports that are free on loopback at the moment."""
    with_sockets = [socket.socket() for _ in range(count)]
    try:
        for sock in with_sockets:
            sock.bind(("127.0.0.1", 0))
        return [sock.getsockname()[1] for sock in with_sockets]
    except OSError as error:
        raise ConfigError(f"no free port on 127.0.0.1: {error.strerror}") from error
    finally:
        for sock in with_sockets:
            sock.close()
