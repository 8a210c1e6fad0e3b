"""Lets a higher layer drop a method of an actor when its instance ends."""

from __future__ import annotations

from inspect import ismethod, unwrap
from typing import TYPE_CHECKING

from clusterkit.actors.no_process import NoProcess
from clusterkit.actors.runner import class_of
from clusterkit.actors.server import GenServer

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.runtime.process.process import Process


def method_of(function: Callable[..., object]) -> object:
    """Return the bound method inside a wrapper or a `partial`, or else the innermost function."""
    return class_of(unwrap(function, stop=ismethod))


def on_instance_end(
    method: Callable[..., object], callback: Callable[[], object]
) -> Callable[[], object]:
    """Call a function when the instance that owns a method has ended.

    That is after `terminate` or a failed `init`, and before a successor is created. If the
    instance has ended already, the function is called at once. Nothing happens unless an
    actor of this thread owns the method.

    Args:
        method: Any callable. A wrapper or a `partial` counts as its function.
        callback: It must not raise.

    Returns:
        A function that withdraws the callback.
    """
    function = method_of(method)
    server = function.__self__ if ismethod(function) else function
    callbacks: dict[object, Callable[[], object]] = {}
    if isinstance(server, GenServer):
        process: Process | NoProcess = server._clusterkit_process  # noqa: SLF001
        if not isinstance(process, NoProcess) and process.runtime.thread.is_here:
            if process.instance is server:
                callbacks = process.runtime.registry.at_end.setdefault(process, {})
            else:
                callback()
    callbacks[key := object()] = callback
    return lambda: callbacks.pop(key, None)


def end_instance(process: Process) -> None:
    """Mark the instance of an actor as ended, and call its callbacks, the newest first."""
    process.instance = None
    callbacks = process.runtime.registry.at_end.pop(process, None)
    while callbacks:
        callbacks.popitem()[1]()
