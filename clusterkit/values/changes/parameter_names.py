"""Keeps stored arguments with their parameters, when a deploy changes a signature.

Posts, tasks and undos store the names of the parameters beside the arguments. A value goes only
to the parameter of its name. A new name may be a rename or another parameter, so the work waits.
A positional-only parameter has no name in this sense, so a `/` declares a rename. It also counts
if the value was stored with it, so that a rename can be rolled back.
"""

from __future__ import annotations

from inspect import Parameter
from itertools import takewhile
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Sequence
    from inspect import Signature

BY_NAME: Final = "**"
"""Ends the stored names, with a `/` for each positional-only parameter. Work without it is from
release 0.11.0 or earlier, and may have run under a renamed parameter since long ago. So there a
new name takes the value in its place."""

DECLARE_RENAME: Final = "If it is only renamed, put `/` after the new name"


def parameter_names(signature: Signature, skip: int) -> list[str]:
    """Return the names after the first `skip`, as in `a b *rest key **` or `a b * key **`."""
    names: list[str] = []
    star = ["*"]
    for place, one in enumerate(signature.parameters.values()):
        if one.kind is one.VAR_POSITIONAL:
            names, star = [*names, f"*{one.name}"], []
        elif one.kind is one.KEYWORD_ONLY:
            names, star = [*names, *star, one.name], []
        elif place >= skip and one.kind is not one.VAR_KEYWORD:
            names.append(one.name)
    return [*names, mark_of(signature, skip)]


def mark_of(signature: Signature, skip: int) -> str:
    """Return what ends the stored names of the parameters after the first `skip`."""
    kinds = [one.kind for one in signature.parameters.values()][skip:]
    return BY_NAME + "/" * kinds.count(Parameter.POSITIONAL_ONLY)


def is_in_place(stored: Sequence[str], now: Sequence[str], count: int) -> bool:
    """Return whether no value of the first `count` positions would reach another parameter."""
    nameless = max(_nameless(stored, count), _nameless(now, count))

    def may_take(place: int, old: str, new: str) -> bool:
        # A value that no parameter takes fails later, as in any call with too many arguments.
        has_no_name = place < nameless or not new or old[:1] == new[:1] == "*"
        return old == new or (has_no_name and not (old in now or new in stored))

    return all(map(may_take, range(count), _takers(stored, count), _takers(now, count)))


def _nameless(names: Sequence[str], count: int) -> int:
    """Return how many of `count` values go by position.

    That is all of them if a function has only `*args`, as the wrapper of a decorator has.
    """
    has_mark = names and names[-1].startswith(BY_NAME)
    is_wrapper = _takers(names, 1)[0].startswith("*")
    return names[-1].count("/") if has_mark and not is_wrapper else count


def rebound(
    stored: list[str],
    signature: Signature,
    skip: int,
    args: list[Any],
    kwargs: dict[str, Any],
) -> tuple[list[Any], dict[str, Any]]:
    """Return stored arguments for a signature; `stored` has their parameters' names at that time.

    Raises:
        RenamedField: An argument has to go by name, and the signature has no such keyword.
    """
    now = parameter_names(signature, skip)
    if stored == now:
        return args, kwargs
    if is_in_place(stored, now, len(args)):
        return args, kwargs
    from clusterkit.values.changes.rename_detector import RenamedField  # noqa: PLC0415 - loads json

    given: dict[str, list[Any]] = {}
    for name, value in zip(_takers(stored, len(args)), args, strict=True):
        given.setdefault(name, []).append(value)
    leading = [*takewhile(given.__contains__, dict.fromkeys(_takers(now, len(args))))]
    args = [value for name in leading for value in given.pop(name)]
    for name in given:
        one = signature.parameters.get(name) if name in now else None
        if one is None or one.kind is one.POSITIONAL_ONLY:
            raise RenamedField(
                f"an argument was stored for {name!r}, which has no place in "
                f"({', '.join(now[:-1])}); roll back, or keep that parameter until no post or "
                f"task has it. {DECLARE_RENAME}"
            )
    return args, {name: value for name, [value] in given.items()} | kwargs


def _takers(names: Sequence[str], count: int) -> list[str]:
    """Return the parameter that takes each of the first `count` positions, or ""."""
    plain = [*takewhile(lambda name: not name.startswith("*"), names)]
    star = "".join(names[len(plain) :][:1])
    rest = "" if star == "*" or star.startswith(BY_NAME) else star
    return (plain + [rest] * count)[:count]
