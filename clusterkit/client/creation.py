"""`create_client`, which connects a program to a cluster and disconnects it again."""

from __future__ import annotations

from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from clusterkit.node.creation import require_trio

if TYPE_CHECKING:
    import os
    from collections.abc import AsyncIterator, Iterable, Sequence

    from clusterkit.actors.middleware import Middleware
    from clusterkit.client.client import ClusterClient
    from clusterkit.cluster.platform import Platform
    from clusterkit.config import Config
    from clusterkit.net.tls.config import Tls, TlsContexts


@asynccontextmanager
async def create_client(
    name: str,
    *,
    nodes: Iterable[str],
    cookie: str | bytes | os.PathLike[str] | Sequence[str | bytes] | None = None,
    config: Config | None = None,
    tls: Tls | TlsContexts | None = None,
    middleware: Iterable[Middleware] = (),
    platform: Platform | None = None,
) -> AsyncIterator[ClusterClient]:
    """Use a cluster without being a member, for the length of an `async with` block.

        async with create_client("web", nodes=["foo@10.0.0.5:7022"]) as client:
            total = await client.call("counter", "add", 5)

    A client has no listener, no actors and no place in the ring, so it can come and go
    without a change for the members. It stays connected to one of the given nodes, and
    switches to another of them when that node goes away. An actor on another node is called
    directly, at the address that the actor's node advertises. So a client must be able to
    reach all members, not only those in `nodes`.

    If no node can be reached, the block begins after `down_after` all the same. The
    client goes on trying, and calls raise `NodeDown` meanwhile.

    A node that shuts down cannot return casts to a client that has closed. It handles
    those casts, and reports the ones for which it has no time as `Dropped`. So let a
    script call the actor after its last cast, with a timeout that covers the backlog.
    That call runs after the casts have begun.

    Args:
        name: Name of the client, for the nodes' logs. Several may have the same. It
            takes the placeholders of `create_cluster`.
        nodes: Nodes of the cluster, each as `name@host:port`.
        cookie: The cluster's secret, as for `create_cluster`. The client reads a cookie
            file again for each connection, so it follows a rotation.
        config: Limits and timeouts.
        tls: Certificate, key and CA, if the cluster uses TLS.
        middleware: Code around each call, cast and stream, the outermost first.
        platform: Network, random numbers and clock, for simulations.

    Yields:
        The client.

    Raises:
        ConfigError: An option is missing or invalid.
        WrongCookie, WrongNode, VersionRefused, TlsRefused: Each node has refused the
            connection; the error is that of the first one.
        RuntimeError: The program does not run on trio.
    """
    require_trio()
    # Imported here because it loads half of clusterkit, as for `create_cluster`.
    from clusterkit.client.assembly import running_client  # noqa: PLC0415
    from clusterkit.runtime.running_clock import clock_running  # noqa: PLC0415

    with clock_running():
        async with running_client(
            platform=platform,
            name=name,
            nodes=nodes,
            cookie=cookie,
            config=config,
            tls=tls,
            middleware=middleware,
        ) as client:
            await client._contact.first_answer()  # noqa: SLF001
            yield client
