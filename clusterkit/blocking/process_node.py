"""`process_node` and `process_client`: one for each process that uses it."""

from __future__ import annotations

import os
import sys
from functools import partial, wraps
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar, cast

from clusterkit.blocking import by_need
from clusterkit.blocking.client import BlockingClient
from clusterkit.blocking.lazy_bridge import LazyBridge
from clusterkit.blocking.node import BlockingNode
from clusterkit.blocking.setups import reusable
from clusterkit.bridge.creation import make_thread
from clusterkit.bridge.loop_on_demand import with_loop_on_demand
from clusterkit.client.assembly import running_client
from clusterkit.client.creation import create_client
from clusterkit.cluster.ring.seeds import checked_seeds
from clusterkit.errors import ConfigError
from clusterkit.introspection import signature_of
from clusterkit.node.creation import create_cluster
from clusterkit.node.placeholders import differs_by_process

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from contextlib import AbstractAsyncContextManager

    from clusterkit.blocking.bridge import Bridge
    from clusterkit.blocking.locks import BlockingJob
    from clusterkit.names import NodeInfo
    from clusterkit.node.messaging import Messaging

P = ParamSpec("P")
F = TypeVar("F")
M = TypeVar("M", bound="Callable[..., Any]")

_latest: dict[LazyBridge, Mapping[str, Any]] = {}
"""The nodes and clients that no later one has replaced, with their arguments."""


def _after_fork() -> None:
    caller = sys._getframe().f_back  # noqa: SLF001 - only the frame shows who forked
    module = "" if caller is None else caller.f_globals.get("__name__", "")
    for bridge, arguments in list(_latest.items()):
        bridge.after_fork(starts=_starts_eagerly(arguments, module))


def _starts_eagerly(arguments: Mapping[str, Any], module: str) -> bool:
    """Return whether a child that `module` forked may start its node before any use."""
    if module == "subprocess":  # it is about to run another program
        return False
    if "nodes" in arguments:
        return True
    # A pool kills its processes, and their nodes would stay in the ring as dead.
    return (
        not module.startswith("multiprocessing")
        and differs_by_process(arguments["name"])
        and arguments["port"] == 0
        and arguments["state"] is None
    )


# After the hooks of the modules above, which close what the parent has left.
os.register_at_fork(after_in_child=_after_fork)


def _replaces(new: Mapping[str, Any], old: Mapping[str, Any]) -> bool:
    """Return whether the arguments of two nodes, or two clients, mean the same one."""
    if new["name"] != old["name"] or new.keys() != old.keys():
        return False
    if "nodes" in new:
        return _addresses(new["nodes"]) == _addresses(old["nodes"])
    if any(new[own] and new[own] == old[own] for own in ("port", "state")):
        return True  # they could not run side by side
    ours, theirs = _addresses(new["seeds"]), _addresses(old["seeds"])
    is_apart = ours and theirs and ours.isdisjoint(theirs)
    return new["ring"] == old["ring"] and not is_apart


def _addresses(nodes: object) -> set[NodeInfo]:
    try:
        return set(checked_seeds(nodes))
    except ConfigError:  # the first use raises it
        return set()


class _Closable:
    """Adds `close` to a node or client that no `with` block ends."""

    _bridge: Any  # a `LazyBridge`

    def close(self) -> None:
        """End the node or client of this process. Later calls raise `NodeDown`.

        At the end of a process this happens by itself, also in a child of
        `multiprocessing`. Any other use of `os._exit` skips this step, so under Celery call
        this method from `worker_process_shutdown`. SIGTERM also skips this step, unless a
        server or `serve_forever` handles the signal. The end of a `with Pool()` block sends
        SIGTERM, so call the pool's `close` and `join` inside the block.

        From 3.12 on, Python starts no threads while it exits. So call this method yourself
        if the `terminate` of an actor needs a thread, as for writing a file.
        """
        self._bridge.close()


def _in_each_process(once: M) -> M:
    """Return `once` for a node whose forked processes take part in its jobs, too."""

    @wraps(once)
    def kept(node: Any, name: str, *args: Any, **options: Any) -> BlockingJob:
        bridge, key = node._bridge, ("job", name)  # noqa: SLF001
        if (former := bridge.inherited(key)) is not None:
            former.result.cancel()
        call = partial(once, node, name, *args, **options)
        setup = bridge.setups.add(key, call, call(), _is_active)
        job = by_need.locks.BlockingJob
        return job(bridge, lambda _: setup.result._target)  # noqa: SLF001

    return cast("M", kept)


def _is_active(job: BlockingJob) -> bool:
    return not job._target._runner.stopped  # noqa: SLF001


class ProcessNode(_Closable, BlockingNode):
    """A node that each process starts when it first uses it; see `process_node`."""

    once = _in_each_process(BlockingNode.once)


class ProcessClient(_Closable, BlockingClient):
    """A client that each process starts when it first uses it; see `process_client`."""


def _once_a_process(
    create: Callable[P, AbstractAsyncContextManager[Messaging]],
    run: Callable[..., AbstractAsyncContextManager[Messaging]],
    facade: Callable[[Bridge], F],
) -> Callable[P, F]:
    """Return a function with the arguments of `create` that returns at once.

    Args:
        create: `create_cluster` or `create_client`.
        run: Like `create`, but it waits for no other node.
        facade: `ProcessNode` or `ProcessClient`.
    """

    @wraps(create)
    def made(*args: P.args, **options: P.kwargs) -> F:
        bound = signature_of(create).bind(*args, **options)
        bound.apply_defaults()
        _, arguments = reusable((), bound.arguments)
        for former, theirs in list(_latest.items()):
            # A notebook's cell ran again, or a module was reloaded.
            if _replaces(arguments, theirs):
                _latest.pop(former, None)
                former.close()
        bridge = LazyBridge(partial(make_thread, run, **with_loop_on_demand(arguments)))
        _latest[bridge] = arguments
        return facade(bridge)

    return made


process_node = _once_a_process(create_cluster, create_cluster, ProcessNode)
process_node.__doc__ = """Return a node that starts at its first use in a process.

    Create it where a module creates its other globals. Servers such as gunicorn may fork
    afterwards: each child process gets a node of its own, with the channels, services,
    state, actors and jobs that the program has set up. So give it a name such as
    `web-{host}-{pid}`, and `port=0`. It ends with its process.

    **The first use** waits until the node knows its cluster. If no node answers, it waits
    for `down_after` at most. The timeout of a call includes this start, but allows it at
    least half a second. If the start takes longer, the call raises `NodeDown`, and the
    start goes on. If it fails, the use raises the reason, and the next use tries again.

    **After a fork** the child repeats these calls of its parent, unless their effect has
    ended: `channels.join`, `events`, `kernel.connect`, `cookies.replace`, `start`, `pause`,
    `once`, `state.set`, `services.advertise`, `services.need`, `services.setup`,
    `masters.stand`, `meet`, `gossip.seek`, `gossip.on_process` and `set_online`. Actors
    start anew. A repeated call that fails is logged as `setup_failed`. If the child makes
    the same call itself, that replaces the repeated one.

    If the parent has made one of these calls, and its effect still lasts, the child starts
    its node right after the fork. That way, a child that only listens to a channel gets its
    messages. The child still waits for the first use if the parent has called `close()`, or
    if `multiprocessing` has forked it. It also waits if the node has a fixed port, a state
    file, or a name without `{pid}` or `{random}`.

    Open streams and held locks stay with the parent, and so does the parent's node. Call
    `close()` before the fork if the parent should not take part.

    See `clusterkit.create_cluster` for the arguments. If this process has a node with
    the same name already, that one ends first, unless it is for another cluster: it has
    another ring or other seeds, and needs neither this port nor this state file.
    """

process_client = _once_a_process(create_client, running_client, ProcessClient)
process_client.__doc__ = """Return a client that starts at its first use in a process.

    Create it where a module creates its other globals. Servers such as gunicorn may fork
    afterwards: each child process gets a client of its own, which has joined the same
    channels, and ends with the child.

    The first use and a fork work as for `process_node`. So if the parent has set up
    something that lasts, as with `channels.join`, the child starts its client right after
    the fork, and sets up the same. Unlike a node, a client does that whatever its name is,
    and also under `multiprocessing`. If the parent has called `close()`, the child waits
    for the first use instead.

    See `clusterkit.create_client` for the arguments. If this process has a client with
    the same name and the same nodes already, that one ends first.
    """
