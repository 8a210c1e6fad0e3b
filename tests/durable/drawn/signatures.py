"""The parameters that each release gives to sagas, steps and undos, after the node's name.

A list of them is a text, as in `"customer cents fee=0"`. *Arguments* are the values of an
order by their meaning. They lack one that is 0, which no order has.
"""

from __future__ import annotations

from typing import NamedTuple

FIRST = "customer cents"

SWAPS = ("cents customer", "customer amount /")
"""Changes that need no further deploy, and can be rolled back."""

ADDITIONS = ("customer cents fee=0", "customer fee=0 cents=0")
"""Changes that need no further deploy."""

REMOVALS = ("cents", "customer", "cents fee=0", "amount customer")
"""Changes under which stored work may wait for `MENDED`."""

REPLACEMENTS = ("customer euros", "customer amount", "customer _cents")
"""New names without a `/`. Nobody can tell which is a rename, so stored work waits, too."""

MENDED = "customer=0 cents=0 amount=0 fee=0 euros=0 _cents=0"

PRICED = f"{FIRST} price"
"""Of steps that get the `price` of their release."""

MEANINGS = {"amount": "cents"}
"""The parameters that a deploy has renamed."""


class Release(NamedTuple):
    of_sagas: str = ""
    """Also those of a child's undo."""
    of_steps: str = ""
    """Also those of a step's undo."""
    price: int = 0
    undos: str = "undo"
    """The functions that it has for the undos of steps. A new step gets the first."""

    @property
    def lists(self):
        return self.of_sagas, self.of_steps


def meanings(parameters):
    return [MEANINGS.get(name, name) for name in _names(parameters)]


def _names(parameters):
    return [word.partition("=")[0] for word in parameters.split() if word != "/"]


def arguments_of(order):
    """Return the arguments with which the root of this name begins."""
    return {("customer", 81_000 + int(order)), ("cents", 500 + int(order))}


def values(parameters, arguments):
    """Return the arguments as a caller gives them, by position."""
    return [dict(sorted(arguments)).get(one, 0) for one in meanings(parameters)]


def taking(parameters, leading, returns):
    """Let an async method have real parameters, and get their arguments as its last one."""

    def decorate(method):
        own = [word.partition(":")[0] for word in leading.split(", ")]
        typed = [w.replace("=", ": int = ") for w in parameters.split()]
        typed = [w if "=" in w or w == "/" else f"{w}: int" for w in typed]
        given = ", ".join(_names(parameters))
        source = (
            f"async def {method.__name__}({', '.join([leading, *typed])}) -> {returns}:\n"
            f"    return await method({', '.join(own)}, by_meaning([{given}]))"
        )

        def by_meaning(given):
            pairs = zip(meanings(parameters), given, strict=True)
            return {(meaning, value) for meaning, value in pairs if value}

        names = method.__globals__ | {"method": method, "by_meaning": by_meaning}
        exec(source, names)  # clusterkit reads the signature
        return names[method.__name__]

    return decorate
