"""Prints the public names of the importable clusterkit, with their arguments, as JSON.

An argument has its place, or None for a keyword, and the text of its default.
"""

import inspect
import json
import re
import sys
from importlib import import_module

MODULES = ("", ".aio", ".blocking", ".core", ".discovery", ".errors", ".events")
MODULES += (".metrics", ".testing")


def public(owner):
    for name in dir(owner):
        if not name.startswith("_"):
            yield name, getattr(owner, name, None)


def is_ours(value):
    return str(getattr(value, "__module__", "")).startswith("clusterkit")


def names():
    for module in map(import_module, (f"clusterkit{end}" for end in MODULES)):
        for name, value in public(module):
            if is_ours(value):
                yield (path := f"{module.__name__}.{name}"), value
                if isinstance(value, type):
                    yield from ((f"{path}.{n}", member) for n, member in public(value))


def arguments(value):
    if value is None or type(value) in {bool, int, float, str, tuple}:
        yield "", [None, repr(value)]  # a setting of a class
    try:
        parameters = inspect.signature(value).parameters if is_ours(value) else {}
    except (TypeError, ValueError):
        return
    for place, (name, one) in enumerate(parameters.items()):
        if one.kind not in {one.VAR_POSITIONAL, one.VAR_KEYWORD}:
            default = re.sub(r"<.*>", "", repr(one.default))
            yield name, [None if one.kind is one.KEYWORD_ONLY else place, default]


def described():
    return {path: dict(arguments(value)) for path, value in names()}


if __name__ == "__main__":
    json.dump(described(), sys.stdout)
