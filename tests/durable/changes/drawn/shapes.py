"""The types that a release declares: their source, their values, and what a value means.

A *meaning* is the same in all releases. It has a number as text, and a member, a field or an
alternative by its `id`, which survives a rename.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass

ABSENT = "absent"
"""The meaning of a key that a `TypedDict` lacks."""

MODELS = ("model", "forbid", "allow")


class Unmeant(Exception):
    """A value is not of the type that its reader declares."""


class Shape:
    """`draw` returns a meaning. With `other`, it avoids what that shape lacks."""

    parts = ()

    def definition(self):
        return ""

    def migrate(self, plain, to):
        """Return the JSON of a row for another shape, as a right `migrate` would."""
        return plain

    def walk(self):
        for part in self.parts:
            yield from part.walk()
        yield self


def peer(shape, other):
    """Return the part of `other` that stands for a shape, or None."""
    while isinstance(other, Alias):
        other = other.of
    options = other.options if isinstance(other, Either) else [other]
    shape, options = bare(shape), [bare(one) for one in options if one]
    if isinstance(shape, Many):
        return next((one for one in options if isinstance(one, Many)), None)
    return next((one for one in options if one.id == shape.id), None)


def bare(shape):
    return bare(shape.of) if isinstance(shape, Alias) else shape


@dataclass(frozen=True)
class Number(Shape):
    """An `int`, `float` or `str` of digits. A model allows at most `digits` of them."""

    kind: str
    digits: int | None = None

    id = "number"

    def __str__(self):
        if not self.digits:
            return self.kind
        bound = f"lt={10**self.digits}"
        bound = f"max_length={self.digits}" if self.kind == "str" else bound
        return f"Annotated[{self.kind}, Field({bound})]"

    def draw(self, rng, other):
        both = [self, *filter(None, [peer(self, other)])]
        digits = min(one.digits or 6 for one in both)
        text = str(rng.randrange(1, 10 ** rng.choice((1, digits))))
        return text + ".5" * all(one.kind == "float" for one in both)

    def source(self, meaning):
        return repr(meaning) if self.kind == "str" else meaning

    def meaning(self, value, _):
        if type(value).__name__ not in (self.kind, "int" * (self.kind == "float")):
            raise Unmeant(f"{value!r} where {self.kind} is declared")
        return str(value).removesuffix(".0")

    def migrate(self, plain, to):
        number = plain if to.kind == self.kind else int(float(plain))
        return {"int": int, "float": float, "str": str}[to.kind](number)


@dataclass(frozen=True)
class Nothing(Shape):
    id = "None"

    def __str__(self):
        return "None"

    def draw(self, rng, other):
        return None

    def source(self, meaning):
        return "None"

    def meaning(self, value, _):
        if value is not None:
            raise Unmeant(f"{value!r} where None is declared")


@dataclass(frozen=True)
class Choice(Shape):
    """An enum or a `Literal`. Each member is an id, a name, and the text of its value."""

    id: str
    name: str
    base: str
    members: tuple
    is_auto: bool = False
    is_registered: bool = False

    def __str__(self):
        texts = ", ".join(repr(text) for _, _, text in self.members)
        return f"Literal[{texts}]" if self.base == "Literal" else self.name

    def definition(self):
        if self.base == "Literal":
            return ""
        values = ("auto()" if self.is_auto else repr(m[2]) for m in self.members)
        lines = (
            f"    {m[1]} = {v}\n" for m, v in zip(self.members, values, strict=True)
        )
        mark = "@register\n" * self.is_registered
        return f"{mark}class {self.name}({self.base}):\n{''.join(lines)}"

    @property
    def stored(self):
        members = enumerate(self.members, 1)
        return {id_: n if self.is_auto else text for n, (id_, _, text) in members}

    def draw(self, rng, other):
        theirs = peer(self, other) or self
        return rng.choice([one for one in self.stored if one in theirs.stored])

    def source(self, meaning):
        ((name, text),) = [(n, t) for id_, n, t in self.members if id_ == meaning]
        return repr(text) if self.base == "Literal" else f"{self.name}.{name}"

    def meaning(self, value, _):
        if self.base == "Enum" and type(value).__name__ != self.name:
            raise Unmeant(f"{value!r} where {self} is declared")
        plain = value.value if isinstance(value, enum.Enum) else value
        for id_, stored in self.stored.items():
            if stored == plain:
                return id_
        raise Unmeant(f"{value!r} where {self} is declared")

    def migrate(self, plain, to):
        ids = {stored: id_ for id_, stored in self.stored.items()}
        return to.stored.get(ids[plain], next(iter(to.stored.values())))


@dataclass(frozen=True)
class Many(Shape):
    """A `list`, or a `dict` by text."""

    id: str
    of: Shape
    is_generic: bool = False

    parts = property(lambda self: [self.of])

    def __str__(self):
        if self.is_generic:
            return f"{'Batch' if self.id == 'list' else 'ByName'}[{self.of}]"
        return f"list[{self.of}]" if self.id == "list" else f"dict[str, {self.of}]"

    def draw(self, rng, other):
        inner = (theirs := peer(self, other)) and theirs.of
        return [self.of.draw(rng, inner) for _ in range(rng.choice((1, 1, 2)))]

    def source(self, meaning):
        items = [self.of.source(one) for one in meaning]
        if self.id == "list":
            return f"[{', '.join(items)}]"
        return "{" + ", ".join(f"'{n}': {one}" for n, one in enumerate(items)) + "}"

    def meaning(self, value, names):
        if type(value).__name__ != self.id:
            raise Unmeant(f"{value!r} where {self} is declared")
        items = value if self.id == "list" else value.values()
        return [self.of.meaning(one, names) for one in items]

    def migrate(self, plain, to):
        items = plain if self.id == "list" else plain.values()
        new = [migrated(one, self.of, to.of) for one in items]
        return new if to.id == "list" else {str(n): one for n, one in enumerate(new)}


@dataclass(frozen=True)
class Either(Shape):
    """A union. The meaning of a value is that of its alternative."""

    options: tuple

    id = "union"
    parts = property(lambda self: self.options)

    def __str__(self):
        return f"Union[{', '.join(map(str, self.options))}]"

    def draw(self, rng, other):
        shared = [one for one in self.options if peer(one, other)]
        return rng.choice(shared or self.options).draw(rng, other)

    def option_for(self, meaning):
        def fits(one):
            if isinstance(one, Record):
                return isinstance(meaning, dict) and meaning["id"] == one.id
            if isinstance(one, Choice):
                return isinstance(meaning, str) and meaning in one.stored
            kinds = {Nothing: type(None), Many: list, Number: str}
            return isinstance(meaning, kinds[type(one)])

        return next(one for one in self.options if fits(bare(one)))

    def source(self, meaning):
        return self.option_for(meaning).source(meaning)

    def meaning(self, value, names):
        errors = []
        for one in self.options:
            try:
                return one.meaning(value, names)
            except Unmeant as error:
                errors.append(str(error))
        raise Unmeant(" and ".join(errors))


@dataclass(frozen=True)
class Alias(Shape):
    name: str
    maker: str
    of: Shape

    parts = property(lambda self: [self.of])

    def __str__(self):
        return self.name

    def definition(self):
        return f"{self.name} = {self.maker}({self.name!r}, {self.of})\n"

    def draw(self, rng, other):
        return self.of.draw(rng, other)

    def source(self, meaning):
        return self.of.source(meaning)

    def meaning(self, value, names):
        return self.of.meaning(value, names)


@dataclass(frozen=True)
class Member:
    """A field or parameter. Its `default` is a tuple with a meaning, or empty."""

    id: str
    name: str
    shape: Shape
    default: tuple = ()
    alias: str = ""
    validator: int = 0
    """The most digits that a validator of the model allows; 0 without one."""


@dataclass(frozen=True)
class Record(Shape):
    """A class with fields, or the parameters of a function. A tag tells it apart in a union.

    The type of the member whose id is `variable` is an argument of the generic class.
    """

    id: str
    name: str
    style: str
    members: tuple
    has_tag: bool = False
    variable: str = ""

    parts = property(lambda self: [one.shape for one in self.members])

    def __str__(self):
        given = (f"[{one.shape}]" for one in self.members if one.id == self.variable)
        return self.name + "".join(given)

    def definition(self):
        head = {
            "dataclass": "@dataclass(kw_only=True)\nclass {}:",
            "attrs": "@attrs.define(kw_only=True)\nclass {}:",
            "tuple": "class {}(NamedTuple):",
            "typed": "class {}(TypedDict):",
            "struct": "@by_msgspec\nclass {}(msgspec.Struct, kw_only=True):",
            "model": "class {}(BaseModel):",
            "forbid": "class {}(BaseModel, extra='forbid'):",
            "allow": "class {}(BaseModel, extra='allow'):",
        }.get(self.style)
        if head is None:
            return ""
        if self.variable:
            head = head.replace("):", ", Generic[T]):").replace("}:", "}(Generic[T]):")
        lines = [f"tag: Literal[{self.id!r}] = {self.id!r}"] * self.has_tag
        lines += [
            "touched: " + ("NotRequired[int]" if self.style == "typed" else "int = 0")
        ]
        lines += [self._declaration(one) for one in self.members]
        if self.style == "tuple":  # its fields with defaults must come last
            lines.sort(key=lambda line: " = " in line)
        for one in self.members:
            if one.validator and self.style in MODELS:
                lines += [
                    f"@field_validator({one.name!r})",
                    f"def short_{one.id}(cls, value):",
                    f"    assert len(str(value).partition('.')[0]) <= {one.validator}",
                    "    return value",
                ]
        return "\n    ".join([head.format(self.name), *lines]) + "\n"

    def _declaration(self, one):
        shape = "T" if one.id == self.variable else one.shape
        if self.style == "typed":
            shape = f"NotRequired[{shape}]" if one.default else shape
            return f"{one.name}: {shape}"
        if self.style in ("tuple", "attrs"):
            form = " = {}" if self.style == "tuple" else " = attrs.Factory(lambda: {})"
            default = "".join(form.format(one.shape.source(d)) for d in one.default)
            return f"{one.name}: {one.shape}{default}"
        options = [
            f"default_factory=lambda: {one.shape.source(d)}" for d in one.default
        ]
        if self.style in MODELS and one.alias:
            options.append(f"serialization_alias={one.alias!r}")
        maker = {"dataclass": "field", "struct": "msgspec.field"}.get(
            self.style, "Field"
        )
        return f"{one.name}: {shape} = {maker}({', '.join(options)})"

    def parameters(self):
        defaults = (
            "".join(f" = {one.shape.source(d)}" for d in one.default)
            for one in self.members
        )
        pairs = zip(self.members, defaults, strict=True)
        return ", ".join(f"{one.name}: {one.shape}{default}" for one, default in pairs)

    def draw(self, rng, other):
        theirs = peer(self, other)
        known = {one.id: one for one in (theirs or self).members}
        meaning, skips = {"id": self.id}, False
        for one in self.members:
            is_left_out = one.id not in known or rng.random() < 0.3
            if theirs and one.id in known:  # to leave it out is to use its default
                its = known[one.id]
                is_left_out &= bool(its.default and one.default) and allows(
                    its.shape, *one.default
                )
            if one.default and (is_left_out or skips):
                skips = self.style == "parameters"  # these go by position
                continue
            shape = theirs and one.id in known and known[one.id].shape
            meaning[one.id] = one.shape.draw(rng, shape or None)
            if one.validator and self.style in MODELS:
                meaning[one.id] = meaning[one.id].partition(".")[0][: one.validator]
        return meaning

    def source(self, meaning):
        given = [one for one in self.members if one.id in meaning]
        values = [one.shape.source(meaning[one.id]) for one in given]
        if self.style == "parameters":
            return f"[{', '.join(values)}]"
        pairs = zip(given, values, strict=True)
        return f"{self.name}({', '.join(f'{one.name}={v}' for one, v in pairs)})"

    def meaning(self, value, names):
        is_map = self.style in ("typed", "parameters")
        if type(value) is not (dict if is_map else names[self.name]):
            raise Unmeant(f"{value!r} where {self} is declared")
        meaning = {"id": self.id}
        for one in self.members:
            if is_map and one.name not in value:
                if not one.default:
                    raise Unmeant(f"{value!r} lacks {one.name}")
                meaning[one.id] = ABSENT
            else:
                item = value[one.name] if is_map else getattr(value, one.name)
                meaning[one.id] = one.shape.meaning(item, names)
        return meaning

    def migrate(self, plain, to):
        ours = {one.id: one for one in self.members if one.name in plain}
        new = {key: plain[key] for key in ("tag", "touched") if key in plain}
        for one in to.members:
            if old := ours.get(one.id):
                new[one.name] = migrated(plain[old.name], old.shape, one.shape)
            elif not one.default:
                new[one.name] = first_row(one.shape)
        return new


def migrated(plain, shape, to):
    """Return the JSON of a row for another shape. What that lacks becomes its first value."""
    shape = bare(shape)
    if isinstance(shape, Either):
        shape = next(one for one in map(bare, shape.options) if _writes(one, plain))
    theirs = peer(shape, to)
    return shape.migrate(plain, theirs) if theirs else first_row(to)


def _writes(shape, plain):
    if isinstance(shape, Record):
        return isinstance(plain, dict) and plain.get("tag", shape.id) == shape.id
    if isinstance(shape, Many):
        return type(plain).__name__ == shape.id
    return (
        plain is None
        if isinstance(shape, Nothing)
        else isinstance(plain, int | float | str)
    )


def first_row(shape):
    """Return the JSON of some value."""
    match bare(shape):
        case Either(options=options):
            return first_row(options[0])
        case Record() as record:
            needed = (one for one in record.members if not one.default)
            tag = {"tag": record.id} if record.has_tag else {}
            return tag | {one.name: first_row(one.shape) for one in needed}
        case Many(id=kind):
            return [] if kind == "list" else {}
        case Choice() as choice:
            return next(iter(choice.stored.values()))
        case Number(kind=kind):
            return "1" if kind == "str" else 1
    return None


def agree(sent, got, dropped=()):
    """Return whether two meanings are equal in all that both releases know, but `dropped`."""
    if isinstance(sent, dict) and isinstance(got, dict):
        keys = (sent.keys() & got.keys()) - {*dropped}
        return all(agree(sent[key], got[key], dropped) for key in keys)
    if isinstance(sent, list) and isinstance(got, list):
        pairs = zip(sent, got, strict=False)
        return len(sent) == len(got) and all(agree(*pair, dropped) for pair in pairs)
    return sent == got


def allows(shape, meaning):
    """Return whether a shape has a value with that meaning."""
    match bare(shape):
        case Either(options=options):
            return any(allows(one, meaning) for one in options)
        case Record() as record:
            if not (isinstance(meaning, dict) and meaning["id"] == record.id):
                return False
            return all(
                allows(one.shape, meaning[one.id]) and not one.validator
                if one.id in meaning
                else one.default
                for one in record.members
            )
        case Many(of=inner):
            return isinstance(meaning, list) and all(allows(inner, m) for m in meaning)
        case Choice() as choice:
            return isinstance(meaning, str) and meaning in choice.stored
        case Number(kind=kind, digits=digits):
            whole, _, half = str(meaning).partition(".")
            is_short = whole.isdigit() and len(whole) <= (digits or 6)
            return is_short and (kind == "float" or not half)
    return meaning is None
