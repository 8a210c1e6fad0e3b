"""`cluster-cli demo --ui`: a cluster to look at, in which a node dies and comes back."""

from __future__ import annotations

import secrets
import signal
import tempfile
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.cli.demo.tour import (
    NAMES,
    Demo,
    NodeProcess,
    free_ports,
    stop_all,
)
from clusterkit.cli.output.printer import OK
from clusterkit.errors import not_installed
from clusterkit.runtime.crash_barrier import collapsed_groups

if TYPE_CHECKING:
    from clusterkit.cli.output.printer import Output

UP: Final = 12.0
"""Seconds for which bar runs."""

DOWN: Final = 12.0
"""Seconds for which it stays away: enough for the others to declare it dead."""

_SHOP: Final = (
    f"--actor=shop={__package__}.shop:Shop",
    f"--entity=cart={__package__}.shop:Cart",
)


class DashboardDemo(Demo):
    """The steps of the demo with a dashboard."""

    async def start(self, http_port: int) -> None:
        """Start the nodes; return when they are one ring and foo serves HTTP."""
        for node in self._nodes.values():
            node.start()
        async with self._client("foo") as foo:
            await self._meet(foo)
        await self._until("the dashboard", _listens, http_port)

    async def disturb(self) -> None:
        """Kill bar and start it again, until cancelled."""
        while True:
            await trio.sleep(UP)
            self._nodes["bar"].kill()
            self._tell("  kill -9 bar")
            await trio.sleep(DOWN)
            for node in self._nodes.values():  # the user may have drained others
                if node.process is None or node.process.poll() is not None:
                    node.kill()
                    node.start()
                    self._tell(f"  {node.name} starts again")


async def run_dashboard_demo(output: Output) -> int:
    """Run the demo until SIGINT or SIGTERM; return the exit status.

    Raises:
        ClusterError: A package is not installed, or a node did not start.
    """
    if missing := [p for p in ("starlette", "hypercorn", "jinja2") if not find_spec(p)]:
        raise not_installed("the dashboard", *missing)
    with (
        trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals,
        tempfile.TemporaryDirectory(prefix="clusterkit-demo-") as folder,
        collapsed_groups(),
    ):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_play, Path(folder), output)
            await anext(signals)
            nursery.cancel_scope.cancel()
    output.text("\ndemo: ok")
    return OK


async def _play(folder: Path, output: Output) -> None:
    cookie, secret = secrets.token_urlsafe(16), secrets.token_hex(12)
    http_port, *ports = free_ports(1 + len(NAMES))
    nodes = {
        name: NodeProcess(name, port, folder, cookie, options=_SHOP)
        for name, port in zip(NAMES, ports, strict=True)
    }
    nodes["foo"].variables = {
        "CLUSTERKIT_HTTP": f"127.0.0.1:{http_port}",
        "CLUSTERKIT_UI": "true",
        "CLUSTERKIT_OPERATOR_SECRET": secret,
    }
    demo = DashboardDemo(nodes, cookie, output.text)
    try:
        output.text("Three processes, each a node with a small shop")
        await demo.start(http_port)
        output.text(
            f"\nOpen http://127.0.0.1:{http_port}/ui\n"
            f"For tracebacks and actions, choose Unlock and enter {secret}\n"
            "\nbar dies and comes back until you press Ctrl-C"
        )
        await demo.disturb()
    finally:
        await stop_all(list(nodes.values()))


async def _listens(port: int) -> bool:
    try:
        async with await trio.open_tcp_stream("127.0.0.1", port):
            return True
    except OSError:
        return False
