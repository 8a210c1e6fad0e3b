"""Makes a failing program smaller, for as long as it fails in the same way."""

from __future__ import annotations

from dataclasses import MISSING, fields, replace

KEPT = ("keep", "does", "fragile", "is_late", "waits", "timeout")
"""Fields whose default would make a program one that the rules are not enough for."""


def shrink(program, fails, tries=300, variants_of=None):
    """Return the smallest variant found for which `fails` is true.

    `variants_of` is for other programs than those of casts.
    """
    position, is_smaller = 0, False
    for _ in range(tries):
        variants = list((variants_of or _variants)(program))
        if position >= len(variants):
            if not is_smaller or not variants:
                break
            position, is_smaller = 0, False
        if fails(variants[position]):
            program, is_smaller = variants[position], True
        else:
            position += 1
    return program


def _variants(program):
    for part in ("events", "sources"):
        items = getattr(program, part)
        for n in range(len(items)):
            yield replace(program, **{part: items[:n] + items[n + 1 :]})
    for actor in program.actors:
        yield _without(program, actor)
    if len(program.nodes) > 2 and not _uses(program, program.nodes[-1]):
        yield replace(program, nodes=program.nodes[:-1])
    if program.config:
        yield replace(program, config=())
    if program.store:
        yield replace(program, store=False)
    if not program.state_files:
        yield replace(program, state_files=True)
    if program.strategy != "one_for_one":
        yield replace(program, strategy="one_for_one")
    for part in ("actors", "sources", "events"):
        items = getattr(program, part)
        for n, item in enumerate(items):
            for simpler in _simpler(item):
                yield replace(program, **{part: (*items[:n], simpler, *items[n + 1 :])})


def _simpler(item):
    for field in fields(item):
        value = getattr(item, field.name)
        if field.name in ("count", "copies"):
            for count in sorted({value // 2, value * 3 // 4} - {0}):
                yield replace(item, **{field.name: count})
        elif field.default not in (MISSING, value) and field.name not in KEPT:
            yield replace(item, **{field.name: field.default})


def _without(program, gone):
    """Remove a worker; its senders cast to its receivers instead."""

    def bypass(actor):
        to = (
            n for name in actor.to for n in (gone.to if name == gone.name else [name])
        )
        named = ("back", "calls", "farewell")
        cleared = {key: "" for key in named if getattr(actor, key) == gone.name}
        return replace(actor, to=tuple(to), **cleared)

    sources = [source for source in program.sources if source.to != gone.name]
    for source in program.sources:
        if source.to == gone.name and source.does == "cast":
            sources += [replace(source, to=to) for to in gone.to]
    actors = tuple(bypass(actor) for actor in program.actors if actor is not gone)
    return replace(program, actors=actors, sources=tuple(sources))


def _uses(program, node):
    return (
        any(a.node == node or a.calls.endswith(f"@{node}") for a in program.actors)
        or any(source.via == node for source in program.sources)
        or any(
            node in (event.node, event.removed, *event.others)
            for event in program.events
        )
        or node in program.only_hosts
    )
