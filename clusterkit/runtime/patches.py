"""Wraps functions of other libraries, for as long as a node or a job needs that.

A wrapper passes on the calls of all other code. It stays in place if another library has put
its own wrapper on top.
"""

from __future__ import annotations

import os
from functools import partial, wraps
from threading import RLock
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable


class _Patch(NamedTuple):
    """One wrapper. `earlier` is None if the target has only inherited the function."""

    target: object
    name: str
    earlier: Any
    around: object
    users: set[object]


_patches: Final[dict[object, _Patch]] = {}
"""The patches by their wrappers, the oldest first."""

_lock: Final = RLock()
os.register_at_fork(
    before=_lock.acquire, after_in_parent=_lock.release, after_in_child=_lock.release
)


def patch(
    user: object, target: object, name: str, around: Callable[..., Any] | None
) -> bool:
    """Route a function through `around(original, …)` until each user calls `end_patches`.

    If `around` is None, the wrapper only hides the function from code that looks for it by
    identity.

    Returns:
        False if the target lacks the function, or takes no attributes.
    """
    if not (hasattr(target, name) and hasattr(target, "__dict__")):
        return False
    with _lock:
        found = _patches.get(earlier := vars(target).get(name))
        while found and found.around is not around:
            found = _patches.get(found.earlier)
        if found:
            found.users.add(user)
            return True
        wrapper = _wrap(getattr(target, name), around)
        try:
            setattr(target, name, wrapper)
        except (AttributeError, TypeError):
            return False
        _patches[wrapper] = _Patch(target, name, earlier, around, {user})
        return True


def _wrap(original: Callable[..., Any], around: Callable[..., Any] | None) -> object:
    if around is None:
        return partial(original)  # which adds no frame to a call

    @wraps(original)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        return around(original, *args, **kwargs)

    return wrapper


def end_patches(user: object) -> None:
    """Take off the wrappers that no other user needs."""
    with _lock:
        for wrapper, (target, name, earlier, _, users) in reversed([*_patches.items()]):
            users.discard(user)
            if users or any(above.earlier is wrapper for above in _patches.values()):
                continue
            del _patches[wrapper]
            if vars(target).get(name) is not wrapper:
                continue
            if earlier is None:
                delattr(target, name)
            else:
                setattr(target, name, earlier)
