"""Packs a call of `in_process` and its outcome, for a real child and for a simulation."""

from __future__ import annotations

import pickle  # noqa: TID251 - only between a process and its own child
import struct
import traceback
from inspect import iscoroutinefunction
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable

LENGTH: Final = struct.Struct("!Q")
"""Precedes each pickle on a child's socket."""


class ChildTraceback(Exception):
    """The cause of an error from a child. Its text is the traceback there."""


def pack_call(function: Callable[..., Any], args: object, kwargs: object) -> bytes:
    """Pickle a call, or raise `TypeError`."""
    if iscoroutinefunction(function):
        raise TypeError(
            "in_process cannot run an `async def`; give it a plain `def`, or await the "
            "function yourself"
        )
    try:
        return pickle.dumps((function, args, kwargs))
    except Exception as error:
        raise TypeError(
            f"in_process cannot pickle the function or an argument: {error}; define the "
            "function at the top level of a module, and pass it plain data"
        ) from error


def run_call(call: bytes, load: Callable[[bytes], Any] = pickle.loads) -> bytes:
    """Run a packed call; return its packed outcome."""
    try:
        function, args, kwargs = load(call)
        return _pack_result(function(*args, **kwargs))
    except (Exception, SystemExit) as error:  # noqa: BLE001 - the caller raises it
        frames = "".join(traceback.format_exception(error))
        return pickle.dumps((_portable(error), f"\n{frames}"))


def _pack_result(result: object) -> bytes:
    try:
        return pickle.dumps((result, None))
    except Exception as error:
        raise _unfit_result(error) from error


def _unfit_result(error: Exception) -> TypeError:
    return TypeError(
        f"in_process cannot pickle the function's result: {error}; return plain data"
    )


def _portable(error: BaseException) -> Exception:
    """Return the error, or a substitute if it would end the parent or not arrive there."""
    if not isinstance(error, Exception):
        return ChildProcessError(f"the function of in_process raised {error!r}")
    try:
        pickle.loads(pickle.dumps(error))  # noqa: S301 - our own pickle
    except Exception as why:  # noqa: BLE001 - the substitute names it
        return ChildProcessError(
            f"the function of in_process raised {error!r}, which cannot be pickled: "
            f"{why}; catch it in the function, and raise another error"
        )
    return error


def unpack_outcome(outcome: bytes | bytearray) -> Any:
    """Return or raise what the function has."""
    try:
        value, frames = pickle.loads(outcome)  # noqa: S301 - from our own child
    except Exception as error:
        raise _unfit_result(error) from error
    if frames is not None:
        raise value from ChildTraceback(frames)
    return value
