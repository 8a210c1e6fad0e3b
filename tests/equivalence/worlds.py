"""The worlds that are compared. Each plays a seed, and yields what its program has seen.

A world is imported only when it plays, from the tree in which the recorder runs.
"""

from functools import partial
from pkgutil import resolve_name


def _load(name):
    return resolve_name(f"tests.{name}")


def casts(seed):
    program = _load("core.casts.comparison:program_of")(seed)
    ledger = _load("core.casts.simulated:play")(program)
    yield program
    for at, words in ledger.story:
        if words[0] != "log:":  # the recorder has the whole log
            yield f"{at!r} {' '.join(map(str, words))}"
    yield from ((c.to, c.began, c.begun, c.ended, c.error) for c in ledger.calls)
    yield ledger.values, ledger.silent, [run.counted for run in ledger.runs]


def _journal(journal):
    return journal.program, *map(tuple, journal.entries), journal.states


def sagas(seed):
    families = [*_load("durable.drawn.comparison:FAMILIES").values()]
    draw, add_faults = families[seed % len(families)]
    play, program = _load("durable.drawn.world:play"), draw(seed)
    yield from _journal(calm := play(program))
    yield from _journal(play(add_faults(program, calm)))


def storms(seed):
    program = _load("durable.drawn.storms:draw_storm")(seed)
    yield from _journal(_load("durable.drawn.storm_world:play")(program))


def loads(seed):
    families = (
        ("drawn_loads:draw_calm", "services:play"),
        ("drawn_loads:draw_spike", "services:play"),
        ("drawn_mixes:draw_mix", "mixed_services:play_mix"),
    )
    family = families[seed % len(families)]
    draw, play = (_load(f"entities.overload.{name}") for name in family)
    yield (load := draw(seed))
    yield from vars(play(load)).items()


def bank(seed):
    world = _load("durable.bank_world")
    audit, _ = world.play(schedule := world.Schedule.draw(seed))
    return schedule, *audit.operations, *audit.violations


def audited(module, seed):
    world = _load(module)
    violations, counts, _ = world.play(schedule := world.Schedule.draw(seed))
    return schedule, *violations, *sorted(counts.items())


WORLDS = {
    "casts": casts,
    "sagas": sagas,
    "storms": storms,
    "loads": loads,
    "bank": bank,
    "workshops": partial(audited, "durable.workshop_world"),
    "batches": partial(audited, "durable.batches.world"),
    "releases": partial(audited, "durable.releases.world"),
    "rooms": partial(audited, "entities.feeds.room_world"),
}
