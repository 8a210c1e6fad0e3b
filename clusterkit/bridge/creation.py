"""What `aio` and `blocking` share to create a node or client."""

from __future__ import annotations

import sys
from functools import partial
from typing import TYPE_CHECKING, Any

import trio

from clusterkit.bridge.thread import NodeThread
from clusterkit.client.client import ClusterClient
from clusterkit.errors import ClusterError
from clusterkit.node.messaging import runtime_of

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextlib import AbstractAsyncContextManager

    from clusterkit.node.messaging import Messaging
    from clusterkit.node.node import ClusterNode


def make_thread(
    create: Callable[..., AbstractAsyncContextManager[Messaging]],
    /,
    *args: Any,
    **options: Any,
) -> NodeThread:
    """Return the thread that will run `create(*args, **options)`, not yet started.

    Raises:
        ClusterError: gevent has replaced a module that the thread needs.
    """
    refuse_gevent()
    return NodeThread(partial(create, *args, **options), options.get("config"))


def refuse_gevent() -> None:
    """Raise a `ClusterError` if gevent has replaced a module that trio needs."""
    monkey = sys.modules.get("gevent.monkey")
    # gevent's `select` has no epoll or kqueue, which trio waits with.
    for module in ("threading", "select"):
        if monkey is not None and monkey.is_module_patched(module):
            raise ClusterError(
                f"clusterkit needs Python's own `{module}`, and gevent has replaced it: "
                "use threads (gunicorn --threads), or "
                "monkey.patch_all(thread=False, select=False)"
            )


async def wait_for_cluster(node: ClusterNode | ClusterClient) -> None:
    """Wait until a node or client that has just started knows its cluster.

    That takes no longer than a call may, also if no node answers.

    Raises:
        LinkError: Each node has refused the client.
        ConfigError: The node does not fit into the cluster that it has found.
    """
    with trio.move_on_after(runtime_of(node).config.call_timeout):
        if isinstance(node, ClusterClient):
            await node._contact.first_answer()  # noqa: SLF001
        else:
            await node._features.arrival.wait()  # noqa: SLF001
            node._features.isolation.update()  # noqa: SLF001
            node._features.optional.check_cluster()  # noqa: SLF001
