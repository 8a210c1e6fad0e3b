"""Refuses mutable data in the body of an actor's class, which all its actors would share.

Such a list may be meant as a default, a constant or a registry, and only the author knows
which. An upper-case name, `ClassVar` or `Final` says that it is shared on purpose.
"""

from __future__ import annotations

import re
import sys
from collections import ChainMap, UserDict, UserList
from types import SimpleNamespace
from typing import Annotated, Any, ClassVar, Final, get_args, get_origin

from clusterkit.errors import ConfigError
from clusterkit.introspection import annotations_of
from clusterkit.values.mutable import has_identity, instance_fields, is_mutable

_WRAPPERS: Final = UserDict, UserList, ChainMap, SimpleNamespace
"""The standard library's classes that only wrap a dict or a list."""

_OUTERMOST: Final = (
    r"""['"\s]*(?:(?:\w+\.)*Annotated\[['"\s]*)*(?:\w+\.)*(\w+)(?=['"\s]*(?:[\[,]|$))"""
)
"""Matches the name that an annotation's text begins with, also within `Annotated`."""


def refuse_shared_data(cls: type) -> None:
    """Raise `ConfigError` if a new class of actors, or a mixin of it, has mutable data."""
    # A base that is an actor has been checked. What code has set there since is no slip.
    actors = [base for base in cls.__mro__[1:] if "_clusterkit_handlers" in vars(base)]
    checked = {base for actor in actors for base in actor.__mro__}
    owners = {name: base for base in reversed(cls.__mro__) for name in vars(base)}
    if hasattr(cls, "_clusterkit_version"):
        owners.pop("state", None)  # a `StatefulEntity` has better advice for that
    for name, owner in owners.items():
        if owner in checked or name.isupper() or name.startswith(("__", "_clusterkit")):
            continue
        data = _mutable_in(value := vars(owner)[name])
        if data is not None and not any(_shares(base, name) for base in cls.__mro__):
            what = f"{type(data).__name__} {'' if data is value else 'in '}"
            remedy = "create it in __init__, or annotate it as ClassVar to share it"
            if owner is not cls:
                remedy += f"; you can write `{name}: ClassVar` in {cls.__name__}"
            if name == "always" and getattr(cls, "_clusterkit_has_keys", False):
                remedy = (
                    "for keys that always run, write the class keyword: "
                    f"class {cls.__name__}(…, always=[…]); for other data, {remedy}"
                )
            raise ConfigError(
                f"all actors of {cls.__qualname__} would share the {what}"
                f"{owner.__name__}.{name}; {remedy}"
            )


def _mutable_in(root: object) -> object | None:
    """Return a value if it is mutable data, or else such data within it."""
    waiting, seen = [root], {id(root)}
    for value in waiting:  # the list grows meanwhile
        cls: Any = type(value)
        # A descriptor or a field of attrs only declares what each instance will get.
        is_declaration = hasattr(cls, "__get__") or cls.__module__ == "attr._make"
        if is_declaration or has_identity(cls):
            continue
        if is_mutable(cls) or issubclass(cls, _WRAPPERS):
            return value
        items = [getattr(value, name, None) for name in instance_fields(cls)]
        for item in value if issubclass(cls, tuple | frozenset) else items:  # type: ignore[attr-defined]
            if id(item) not in seen:
                seen.add(id(item))
                waiting.append(item)
    return None


def _shares(cls: type, name: str) -> bool:
    """Return whether a class annotates an attribute as `ClassVar` or `Final`."""
    annotation = annotations_of(cls, as_written=True).get(name)
    while get_origin(annotation) is Annotated:
        annotation = get_args(annotation)[0]
    annotation = getattr(annotation, "__forward_arg__", annotation)
    # The rest of a text may name what is not defined yet, so it is not evaluated.
    if isinstance(annotation, str) and (found := re.match(_OUTERMOST, annotation)):
        if found[1] in ("ClassVar", "Final"):
            return True
        annotation = getattr(sys.modules.get(cls.__module__), found[1], None)
    return (get_origin(annotation) or annotation) in (ClassVar, Final)
