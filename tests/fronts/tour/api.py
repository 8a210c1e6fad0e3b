"""Finds the public classes and their methods, and says which of them the tour may skip.

A class is public if a public module exports it, the reference lists it, or a public
method or attribute is declared to hand it out. Its methods and properties are public
unless the reference hides them.
"""

from __future__ import annotations

import inspect
import pkgutil
import re
import sys
from dataclasses import is_dataclass
from functools import cache, cached_property
from pathlib import Path

from clusterkit.bridge.forwarding import Facade

REFERENCE = Path(__file__).parents[3] / "docs/reference/api"

# Packages, classes and methods. Frozen dataclasses are values, and exempt as well.
EXEMPT = {
    "clusterkit.core": "values and algorithms without I/O",
    "clusterkit.errors": "values",
    "clusterkit.settings": "values that are read before a node exists",
    "clusterkit.testing": "the simulator has no real nodes",
    "clusterkit.discovery": "only the node calls a source, on trio with every front",
    "clusterkit.httpcluster": "exists only on trio, and has no handlers; see tests/fronts/web",
    "clusterkit.metrics": "needs Prometheus to check it; see tests/operation/metrics",
    "clusterkit.tracing": "needs OpenTelemetry to check it; see tests/operation/tracing",
    "clusterkit.json_logs": "only `logging` calls a formatter",
    "clusterkit.aio.web": "only a web server calls a response; see tests/fronts/aio",
    "clusterkit.net.link.Link": "internal, though trio's `kernel.connect` returns it",
    "clusterkit.cluster.event_bus.Events.put": "only the node calls it",
    "clusterkit.cluster.event_bus.Events.wake": "only the node calls it",
}
ONLY_IN_PROGRAM = {
    "serve_forever": "it handles the signals of the program",
}

# fmt: off
PROTOCOLS = {
    "__aenter__", "__aexit__", "__aiter__", "__anext__", "__enter__", "__exit__",
    "__iter__", "__next__", "__call__", "__contains__", "__getitem__", "__len__",
}
# fmt: on

# The fronts' classes are named `Aio` or `Blocking` and a role. On trio these differ.
ROLES = {
    "ActorRef": "Ref",
    "AutoJoin": "Discovery",
    "ClusterClient": "Client",
    "ClusterNode": "Node",
    "GossipRing": "Gossip",
    "Keyring": "Cookies",
    "NodeState": "State",
    "OpenStream": "Stream",
    "Stream": "HandlerStream",
}


def role_of(cls):
    return ROLES.get(cls.__name__) or re.sub("^(Aio|Blocking)", "", cls.__name__)


def api_of(cls):
    package = cls.__module__.split(".")[1]
    return package if package in {"aio", "blocking"} else "trio"


def twin_of(cls, api):
    """Return the class that takes the place of `cls` in an API, if there is one."""
    same = (other for other in classes() if role_of(other) == role_of(cls))
    return next((other for other in same if api_of(other) == api), None)


@cache
def differs_by_front(cls):
    return any(base in classes() and twin_of(base, "blocking") for base in cls.__mro__)


def is_ours(thing):
    return getattr(thing, "__module__", "").startswith("clusterkit")


def is_under(path, name):
    return f"{path}.".startswith(f"{name}.")


def path_of(cls):
    return f"{cls.__module__}.{cls.__name__}"


def _is_exempt(path):
    return any(is_under(path, name) for name in EXEMPT)


def _is_live(cls):
    is_value = is_dataclass(cls) and cls.__dataclass_params__.frozen
    return not is_value and not _is_exempt(path_of(cls))


@cache
def _reference():
    return "".join(page.read_text() for page in sorted(REFERENCE.glob("*.rst")))


@cache
def _documented(directive):
    """Return what the reference lists with a directive, and the options of each."""
    text = _reference()
    return {
        pkgutil.resolve_name(path): {
            option: set(re.findall(r"\w+", names))
            for option, names in re.findall(r":([\w-]+):(.*)", options)
        }
        for path, options in re.findall(rf"{directive}:: (\S+)\n((?: +:.*\n)*)", text)
    }


@cache
def _documented_apart(cls):
    """Return the members of a class that the reference has on another page."""
    pattern = rf"auto(?:method|property):: \S+\.{cls.__name__}\.(\w+)"
    return set(re.findall(pattern, _reference()))


def _function_of(member):
    if isinstance(member, cached_property):
        return member.func
    return getattr(member, "__func__", getattr(member, "fget", member))


def methods_of(cls):
    """Return the public methods and properties of a class, with the inherited ones."""
    options = _documented("autoclass").get(cls, {})
    names = set(options.get("members") or dir(cls))
    names -= options.get("exclude-members", set()) - _documented_apart(cls)
    members = {name: _function_of(inspect.getattr_static(cls, name)) for name in names}
    return {
        name: member
        for name, member in members.items()
        if name[0] != "_" or name in PROTOCOLS
        if inspect.isroutine(member) and is_ours(member)
    }


def own_methods_of(cls):
    """Return the names of the methods that no public base class has given to `cls`."""
    bases = [base for base in cls.__mro__[1:] if base in classes()]
    inherited = {method for base in bases for method in methods_of(base).values()}
    return {name for name, method in methods_of(cls).items() if method not in inherited}


def _handed_out_by(cls):
    fields = inspect.get_annotations(cls)
    declared = [(cls, fields[name]) for name in fields if name[0] != "_"]
    for method in methods_of(cls).values():
        declared.append((method, inspect.get_annotations(method).get("return")))
    for owner, annotation in declared:
        for name in re.findall(r"\b[A-Z]\w+", str(annotation)):
            yield _resolve(sys.modules[owner.__module__], name)


@cache
def _resolve(module, name):
    """Look a name up, also if the module imports it only for type checkers."""
    if hasattr(module, name):
        return getattr(module, name)
    pattern = rf"from (clusterkit\S*) import (?:\([^)]*|.*)\b{name}\b"
    found = re.search(pattern, inspect.getsource(module))
    return found and _resolve(pkgutil.resolve_name(found[1]), name)


def with_subclasses(cls):
    return {cls}.union(*map(with_subclasses, filter(is_ours, cls.__subclasses__())))


@cache
def classes():
    """Return the public classes, the exempt ones too."""
    waiting = [*_documented("autoclass")]
    for module in (sys.modules["clusterkit"], *_documented("automodule")):
        waiting += [thing for name, thing in vars(module).items() if name[0] != "_"]
    waiting += [cls for cls in with_subclasses(Facade) if not cls.__subclasses__()]
    found = set()
    while waiting:
        cls = waiting.pop()
        if inspect.isclass(cls) and is_ours(cls) and cls not in found:
            found.add(cls)
            if _is_live(cls):
                waiting += _handed_out_by(cls)
    return found


@cache
def methods():
    """Return each class and name that needs a place in the tour."""
    return {
        (cls, name)
        for cls in filter(_is_live, classes())
        for name in own_methods_of(cls)
        if not _is_exempt(f"{path_of(cls)}.{name}")
    }
