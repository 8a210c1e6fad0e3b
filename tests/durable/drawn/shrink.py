"""The variants of a program that are one step smaller; `tests/core/casts/shrink.py` tries them."""

from __future__ import annotations

from dataclasses import MISSING, fields, replace


def variants(program):
    """Yield the program without a fault, a node, a block around nodes, or an option."""
    for faults in _without_one(program.faults):
        yield replace(program, faults=faults)
    for roots in _smaller_parts(program.roots):
        if roots and all(root.form == "child" for root in roots):
            yield replace(program, roots=roots)
    yield from _without_an_option(program, "roots", "faults", "storm", "releases")
    for n, fault in enumerate(program.faults):
        for simpler in _without_an_option(fault, "label", "places"):
            yield replace(program, faults=_with(program.faults, n, simpler))
    for roots in _simpler_parts(program.roots):
        yield replace(program, roots=roots)


def _with(items, index, *new):
    return (*items[:index], *new, *items[index + 1 :])


def _without_one(items):
    return (_with(items, n) for n in range(len(items)))


def _smaller_parts(parts, kind=None):
    yield from _without_one(parts)
    for n, part in enumerate(parts):
        is_run = part.form == "child"
        if part.parts and (not is_run or part.kind == kind):
            yield _with(parts, n, *part.parts)
        if is_run and kind is None:  # a child becomes the root
            inner = (node for node in part.walk() if node.form == "child")
            yield from (_with(parts, n, node) for node in inner)
        for inner in _smaller_parts(part.parts, part.kind if is_run else kind):
            if inner:
                yield _with(parts, n, replace(part, parts=inner))


def _simpler_parts(parts):
    for n, part in enumerate(parts):
        # Without these, a program might never end, or be refused.
        needed = {"broken": ["tries"], "hangs": ["timeout"]}.get(part.trouble, [])
        needed += ["kind"] if part.kind == "undo" else []
        for simpler in _without_an_option(part, "parts", *needed):
            yield _with(parts, n, simpler)
        for inner in _simpler_parts(part.parts):
            yield _with(parts, n, replace(part, parts=inner))


def _without_an_option(item, *kept):
    for field in fields(item):
        is_set = field.default not in (MISSING, getattr(item, field.name))
        if is_set and field.name not in kept:
            yield replace(item, **{field.name: field.default})
