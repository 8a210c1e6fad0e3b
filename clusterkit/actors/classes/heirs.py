"""Gives the members of a generic actor the type arguments of each subclass.

`class Shop(Chooser[Plan])` is an *heir* of `Chooser`. `Shop.choose` is a copy of `Chooser.choose`
that knows its heir, so that it reads `T` as `Plan`.
"""

from __future__ import annotations

from copy import copy
from functools import cache
from typing import Any

from clusterkit.values.classes.annotated_classes import Annotation
from clusterkit.values.classes.registration import annotations_in, register_annotation


def is_generic(cls: type) -> bool:
    """Return whether a class has type variables; it works before the class is finished."""
    bases = vars(cls).get("__orig_bases__", ())
    return any(getattr(base, "__parameters__", ()) for base in bases)


@cache  # programs compare handlers, so a copy is never made again
def for_heir(declared: Any, heir: type) -> Any:
    """Return the copy of a generic class's handler, feed or public task that an heir has."""
    copied = copy(declared)
    for cached in "restore", "restorers":
        vars(copied).pop(cached, None)
    copied.set_heir(heir)
    return copied


def register_inherited(function: Any, name: str, heir: type) -> None:
    """Let the classes travel that an heir puts into the annotations of its method `name`."""
    if not (written := annotations_in(function, None)):
        return
    from clusterkit.annotations.evaluation import type_of  # noqa: PLC0415 - slow to import
    from clusterkit.annotations.forms import inherited  # noqa: PLC0415

    for each in written:
        hint = type_of(each.value, function)
        if (meant := inherited(hint, name, heir)) != hint:
            register_annotation(Annotation.of_class(meant, heir))
