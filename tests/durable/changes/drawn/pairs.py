"""Draws a release, and the next one, which differs by one or two ordinary changes."""

from __future__ import annotations

import random
from dataclasses import dataclass, replace
from itertools import count

from tests.durable.changes.drawn.shapes import (
    MODELS,
    Alias,
    Choice,
    Either,
    Many,
    Member,
    Nothing,
    Number,
    Record,
    allows,
    bare,
)

SENT = ("argument", "post", "queued", "task")
USES = (*SENT, "answer", "state", "log", "result", "undo")
STYLES = ("dataclass", "dataclass", "dataclass", *MODELS, "model", "typed", "struct")
TUPLES = ("tuple", "attrs", "dataclass")
"""The styles of a second family of pairs. It has no models, which cannot hold attrs classes."""


@dataclass(frozen=True)
class Release:
    """One shape, and what is done with its values.

    Attributes:
        extras: Further handlers, each with the type of its parameter.
        earlier: The shapes of the versions before this one.
    """

    shape: Record
    uses: tuple
    extras: tuple = (("count", "int"),)
    earlier: tuple = ()
    migrates_enums: bool = True

    @property
    def version(self):
        return len(self.earlier) + 1


@dataclass(frozen=True)
class Pair:
    seed: int
    old: Release
    new: Release
    changes: tuple

    def __str__(self):
        version = ", with a version" * bool(self.new.earlier)
        used = f"{self.old.shape.style} as {', '.join(self.old.uses)}"
        return f"{used}: {'; '.join(self.changes)}{version}"

    def fills_forbidding_model(self):
        """Return whether a model with `extra="forbid"` gains a container with a default.

        A drawn container is never empty, and its meaning is a list.
        """
        old, new = (
            {one.id: one for one in release.shape.walk() if isinstance(one, Record)}
            for release in (self.old, self.new)
        )
        return any(
            member.id not in {one.id for one in old[key].members}
            and any(isinstance(meaning, list) for meaning in member.default)
            for key in old.keys() & new.keys()
            if old[key].style == "forbid"
            for member in new[key].members
        )


class Drawer:
    def __init__(self, rng, styles):
        self.styles = styles
        self.rng, self.numbers, self.registers = rng, count(), False

    def name(self, word):
        return f"{word}{next(self.numbers)}"

    def record(self, depth, style, *, has_tag=False):
        members = [self.member(depth, style) for _ in range(self.rng.choice((1, 2, 3)))]
        members.sort(key=lambda one: bool(one.default))
        name = self.name("Thing")
        return Record(name.lower(), name, style, tuple(members), has_tag)

    def member(self, depth, style, has_default=None):
        rng, name = self.rng, self.name("part")
        shape = self.shape(depth, style)
        has_default = rng.random() < 0.6 if has_default is None else has_default
        return Member(name, name, shape, (shape.draw(rng, None),) * has_default)

    def shape(self, depth, style):
        rng = self.rng
        kinds = ["number"] * 3 + ["choice"] * 3 + ["optional", "alias"]
        deeper = ["record", "many"] + ["union"] * (style != "struct")
        match rng.choice(kinds + deeper * (depth > 0)):
            case "number":
                digits = rng.choice((None, 3)) if style in MODELS else None
                return Number(rng.choice(("int", "int", "str", "float")), digits)
            case "choice":
                return self.choice()
            case "optional":
                inner = self.shape(depth - 1, style)
                is_union = isinstance(bare(inner), Either)
                return inner if is_union else Either((inner, Nothing()))
            case "alias":
                inner = rng.choice((Number("int"), Number("str")))
                maker = rng.choice(
                    ["NewType"] + ["TypeAliasType"] * (style != "struct")
                )
                return Alias(self.name("Alias"), maker, inner)
            case "record":
                return self.record(depth - 1, self.inner_style(style))
            case "many":
                return Many(rng.choice(("list", "dict")), self.shape(depth - 1, style))
        return Either((self.tagged(style), self.tagged(style)))

    def inner_style(self, style):
        """Return a style that may stand in a field of another."""
        if style == "struct":
            return style
        return self.rng.choice(
            [one for one in self.styles if one not in ("struct", "typed")]
        )

    def tagged(self, style):
        return self.record(0, self.inner_style(style), has_tag=True)

    def choice(self):
        base = self.rng.choice(("Enum", "Enum", "StrEnum", "IntEnum", "Literal"))
        is_auto = base == "IntEnum" or (base == "Enum" and self.rng.random() < 0.5)
        name, members = self.name("Status"), [self.value() for _ in range(3)]
        is_registered = self.rng.random() < 0.2 or self.registers
        return Choice(name.lower(), name, base, tuple(members), is_auto, is_registered)

    def value(self):
        name = self.name("v")
        return name, name.upper(), name

    # Each change returns a name and a shape, or None if it does not apply.

    def change_of_record(self, record, _):
        rng, members = self.rng, list(record.members)
        at = rng.randrange(len(members))
        one, is_model = members[at], record.style in MODELS
        changes = ["add a field"] * 5 + ["add a required field", "rename a field"]
        changes += ["remove a field"] * 2 * (len(members) > 1)
        changes += (
            ["change a default", "drop a default"] if one.default else ["add a default"]
        )
        changes += ["reorder"] * (len(members) > 1) + ["alias"] * is_model
        changes += ["add a validator"] * (is_model and isinstance(one.shape, Number))
        changes += ["rename the class"] * (record.style != "parameters")
        if self.styles == TUPLES:
            changes += ["restyle"] * 8 * (record.style in TUPLES)
        else:
            changes += ["restyle"] * (record.style in ("dataclass", *MODELS))
        match name := rng.choice(changes):
            case "add a field" | "add a required field":
                members.append(self.member(1, record.style, "required" not in name))
            case "rename a field":
                members[at] = replace(one, name=self.name("part"))
            case "remove a field":
                del members[at]
            case "change a default" | "add a default":
                members[at] = replace(one, default=(one.shape.draw(rng, None),))
            case "drop a default":
                members[at] = replace(one, default=())
            case "reorder":
                members.reverse()
            case "alias":
                members[at] = replace(one, alias=self.name("other"))
            case "add a validator":
                members[at] = replace(
                    one, validator=2, default=("1",) * len(one.default)
                )
            case "rename the class":
                record = replace(record, name=self.name("Thing"))
            case "restyle":
                styles = TUPLES if self.styles == TUPLES else MODELS
                record = replace(record, style=rng.choice(styles))
        if record.style == "parameters":
            members.sort(key=lambda one: bool(one.default))
        return name, replace(record, members=tuple(members))

    def change_of_choice(self, choice, _):
        rng, members = self.rng, list(choice.members)
        at = rng.randrange(len(members))
        id_, name, text = members[at]
        changes = ["append a value"] * 3 + ["insert a value", "remove a value"] * 2
        changes += [
            "reorder values",
            "rename a member",
            "change a value",
            "rename the enum",
        ]
        match change := rng.choice(changes):
            case "append a value":
                members.append(self.value())
            case "insert a value":
                members.insert(at, self.value())
            case "remove a value":
                del members[at]
            case "reorder values":
                members.reverse()
            case "rename a member":
                members[at] = id_, self.name("V"), text
            case "change a value":
                members[at] = id_, name, self.name("v")
            case "rename the enum":
                choice = replace(choice, name=self.name("Status"))
        return change, replace(choice, members=tuple(members))

    def change_of_number(self, number, style):
        changes = ["retype", "int to float", "make optional"]
        if style == "struct":  # no `int` may stand for its `float`
            changes = ["make optional"] + ["retype"] * (number.kind == "str")
        changes += ["widen", "narrow", "drop the bound"] * 2 * (style in MODELS)
        change, others = self.rng.choice(changes), ["int", "str", "float"]
        return change, {
            "retype": replace(number, kind=others[others.index(number.kind) - 1]),
            "int to float": replace(number, kind=number.kind.replace("int", "float")),
            "make optional": Either((number, Nothing())),
            "widen": replace(number, digits=number.digits and 5),
            "narrow": replace(number, digits=2),
            "drop the bound": replace(number, digits=None),
        }[change]

    def change_of_either(self, union, style):
        if isinstance(union.options[-1], Record) and self.rng.random() < 0.6:
            return "add an alternative", Either((*union.options, self.tagged(style)))
        return "remove an alternative", union.options[0]

    def change_of_alias(self, alias, _):
        renamed = replace(alias, name=self.name("Alias"))
        return self.rng.choice(
            (("rename an alias", renamed), ("drop an alias", alias.of))
        )

    def change_of_many(self, many, _):
        return "list to dict", replace(many, id="dict")


def places(shape, style=None, path=()):
    """Yield each shape with the style of the record around it, and its way from the top."""
    yield shape, style, path
    inner = shape.style if isinstance(shape, Record) else style
    for number, part in enumerate(shape.parts):
        yield from places(part, inner, (*path, number))


def put(shape, path, new):
    """Return a shape with another one at the end of a way. A default that no longer fits is replaced."""
    if not path:
        return new
    at, part = path[0], put(shape.parts[path[0]], path[1:], new)
    if isinstance(shape, Either):
        options = [*shape.options[:at], part, *shape.options[at + 1 :]]
        flat = (
            o
            for one in options
            for o in (one.options if isinstance(one, Either) else [one])
        )
        return Either(tuple({bare(one).id: one for one in flat}.values()))
    if isinstance(shape, Alias) and isinstance(part, Either):
        return part
    if not isinstance(shape, Record):
        return replace(shape, of=part)
    one = shape.members[at]
    default = tuple(kept_default(meaning, one.shape, part) for meaning in one.default)
    members = list(shape.members)
    members[at] = replace(one, shape=part, default=default)
    return replace(shape, members=tuple(members))


def kept_default(meaning, old, new):
    return meaning if allows(new, meaning) else new.draw(random.Random(0), old)


def changed(drawer, release):
    """Return the name of a change, and the release with it."""
    rng, extras = drawer.rng, release.extras
    if rng.random() < 0.1:
        unrelated, renamed = (drawer.name("more"), "str"), (drawer.name("more"), "int")
        name, extras = rng.choice(
            [
                ("add a handler", (*extras, unrelated)),
                ("remove a handler", extras[1:]),
                ("rename a handler", (renamed, *extras[1:])),
                ("add a handler, and remove another", (unrelated, *extras[1:])),
            ]
        )
        return name, replace(release, extras=extras)
    found = [one for one in places(release.shape) if not isinstance(one[0], Nothing)]
    shape, style, path = rng.choice(
        found + found[:1] * (4 if drawer.styles == TUPLES else 1)
    )
    change = getattr(drawer, f"change_of_{type(shape).__name__.lower()}")
    name, shape = change(shape, style)
    return name, replace(release, shape=put(release.shape, path, shape))


def draw_pair(seed, styles=STYLES):
    rng = random.Random(f"pair {seed}")
    drawer = Drawer(rng, styles)
    style = rng.choice(styles + ("parameters",) * 2 * (styles == STYLES))
    choices = SENT if style == "parameters" else USES
    uses = rng.sample(choices, rng.choice((1, 1, 1, 2, 3)))
    if style != "parameters" and rng.random() < 0.25:
        uses = ["state", rng.choice(("answer", "answer", "kept", "kept", "post"))]
    # Otherwise a `StrEnum` arrives as its text, which a state does not take.
    drawer.registers = "kept" in uses
    old = new = Release(drawer.record(1, style), tuple(uses))
    names = []
    for _ in range(rng.choice((1, 1, 1, 2))):
        before = new
        while new == before:
            name, new = changed(drawer, before)
        names.append(name)
    if {"state", "log"} & {*uses} and rng.random() < 0.45:
        new = replace(new, earlier=(old.shape,), migrates_enums=rng.random() < 0.7)
    return Pair(seed, old, new, tuple(names))


def with_generics(pair):
    """Return a pair whose annotations say the same through generic aliases and classes."""
    # The same member in both releases, as long as it exists.
    records = (one for one in pair.old.shape.walk() if isinstance(one, Record))
    variables = {one.members[0].id for one in records}

    def generic(shape):
        if isinstance(shape, Many):
            return Many(shape.id, generic(shape.of), is_generic=True)
        if isinstance(shape, Either):
            return Either(tuple(map(generic, shape.options)))
        if not isinstance(shape, Record) or shape.style == "struct":
            return shape
        members = tuple(replace(m, shape=generic(m.shape)) for m in shape.members)
        ids = [m.id for m in members if m.id in variables]
        variable = ids[0] if ids and shape.style in ("dataclass", "typed") else ""
        return replace(shape, members=members, variable=variable)

    old, new = (replace(one, shape=generic(one.shape)) for one in (pair.old, pair.new))
    return replace(pair, old=old, new=new)
