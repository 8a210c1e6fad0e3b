"""Draws a feed's annotation and a value for it, which may not fit. See `feed_world.py`.

Where FastAPI knows no such class (attrs, `typing.TypedDict`, `Collection`), a view gets the
nearest one that it knows. Where the feed has `Any` or a base class without fields, a view declares
the value's own class.
"""

import dataclasses
import enum
import random
import types
import typing
from collections import deque
from collections.abc import Collection, Iterable, Mapping, Sequence
from datetime import date
from decimal import Decimal
from typing import Annotated, Any, Generic, Literal, TypeVar

import attrs
import pydantic
import typing_extensions
from pydantic import (
    BaseModel,
    Field,
    PlainSerializer,
    SecretStr,
    WrapSerializer,
    computed_field,
    field_serializer,
)

SECRET = "SECRET"
"""Is in each text that is masked, excluded, or in a field that the annotation lacks."""

PRIVATE = "PRIVATE"
"""Is in each text that a feed must hide even where a view shows it."""

T = TypeVar("T")
Plan = enum.StrEnum("Plan", "FREE PRO")
Colour = enum.Enum("Colour", "RED BLUE")
Masked = Annotated[str, PlainSerializer(lambda text: text[:2])]
Wrapped = Annotated[str, WrapSerializer(lambda text, write: write(text)[:2])]

LEAVES = [
    (int, 7),
    (str, "text"),
    (float, 1.5),
    (bool, True),
    (Decimal, Decimal("1.10")),
    (date, date(2026, 1, 2)),
    (Plan, Plan.PRO),
    (Colour, Colour.BLUE),
    (Literal["a", "b"], "b"),
    (Annotated[int, Field(ge=1)], 3),
    (set[int], {4}),
    (list[str], ["text"]),
    (Masked, f"a-{SECRET}"),
    (typing_extensions.TypeAliasType("Named", Masked), f"b-{SECRET}"),
    (typing.NewType("Token", Masked), f"c-{SECRET}"),
    (Wrapped, f"d-{SECRET}"),
    (SecretStr, SecretStr(f"e-{SECRET}")),
]

FORMS = [
    "leaf",
    *["record"] * 6,
    *["items"] * 4,
    *["leaf", "union", "open"] * 2,
    "bare",
]

OF_PYDANTIC = ["model", "pydantic"]
WITH_METHODS = ["dataclass", "slots", *OF_PYDANTIC]
TYPED_DICTS = ["typed_dict", "old_typed_dict"]
WITHOUT_MARKS = ["attrs", "named_tuple"]
SORTS = ["dataclass", "model", "generic", *WITH_METHODS, *TYPED_DICTS, *WITHOUT_MARKS]


class Draw:
    """One annotation with its value. A seed gives the same shape for a view and for a feed.

    Attributes:
        classes: The classes that it has made.
        is_exact: Whether the value has exactly the declared types.
        may_be_refused: Whether a feed may refuse the value although a view accepts it.
    """

    def __init__(self, seed, *, is_view):
        self._random = random.Random(seed)
        self._is_view, self._prefix = is_view, f"{'V' if is_view else 'F'}{seed}"
        self._is_sloppy, self._count = self._random.random() < 0.6, 0
        self.classes, self.is_exact, self.may_be_refused = [], True, False
        self.annotation, self.value = self._place(3, in_model=False)

    @property
    def has_named_tuple(self):
        return any(issubclass(cls, tuple) for cls in self.classes)

    def _slips(self, chance=0.3):
        slips = self._is_sloppy and self._random.random() < chance
        self.is_exact &= not slips
        return slips

    def _place(self, depth, in_model):
        """Return an annotation and a value."""
        form = self._random.choice(FORMS) if depth else "leaf"
        if form == "open" and in_model:
            form = "record"
        return getattr(self, f"_{form}")(depth - 1, in_model)

    def _leaf(self, _depth, in_model):
        hint, value = self._random.choice(LEAVES)
        if hint in (Decimal, SecretStr) and self._slips():
            return hint, 0 if hint is Decimal else f"f-{SECRET}"
        if hint in (int, str, date, Plan, list[str]) and not in_model:
            return hint, self._account() if self._slips(0.15) else value
        return hint, value

    def _account(self):
        """Return a record or a dict, for a place that declares no fields."""
        self.may_be_refused = True
        sort = self._random.choice(["dataclass", "model", "typed_dict", *WITHOUT_MARKS])
        return self._class(sort, {"password": str})(password=f"a-{PRIVATE}")

    def _open(self, depth, _in_model):
        base = self._class("dataclass", {})
        hint, value = self._place(depth, in_model=False)
        cls = self._class("dataclass", {"inner": hint}, base=base)
        declared = self._random.choice([Any, object, base])
        return cls if self._is_view else declared, cls(value)

    def _bare(self, _depth, _in_model):
        """Draw a generic model without arguments, whose type variable has a bound."""
        item = bound = self._class("model", {"name": str})
        variable = TypeVar("variable", bound=bound)
        page = self._class("generic_model", {"item": variable}, base=Generic[variable])
        if not self._slips(0.5):
            return page, page(item=item(name="ann"))
        self.may_be_refused = True
        item = self._class("model", {"password": str}, base=bound)
        return page, page(item=item(name="ann", password=f"b-{PRIVATE}"))

    def _union(self, depth, in_model):
        hint, value = self._place(depth, in_model)
        other = self._random.choice([None, None, int, "record"])
        members = [hint, self._record(0, in_model)[0] if other == "record" else other]
        self._random.shuffle(members)
        return typing.Union[*members], value

    def _items(self, depth, in_model):
        item, value = self._place(depth, in_model)
        sequence = self._random.choice([Sequence, Collection, Iterable])
        if self._is_view or in_model:
            sequence = Sequence
        hint, whole = self._random.choice(
            [
                (list[item], [value]),
                (sequence[item], [value]),
                (tuple[item, ...], (value,)),
                (tuple[int, item], (1, value)),
                (dict[str, item], {"key": value}),
                (Mapping[str, item], {"key": value}),
                (deque[item], deque([value])),
            ]
        )
        if self._slips(0.1):
            # For a `Sequence`, pydantic shows anything without a warning.
            self.may_be_refused = True
            return hint, self._random.choice([value, (value,)])
        return hint, whole

    def _record(self, depth, in_model):
        unreadable = ["attrs", "old_typed_dict"] if in_model else []
        sort = self._random.choice([each for each in SORTS if each not in unreadable])
        prefix, hints, values = self._name().partition("_")[2], {}, {}
        for n in range(self._random.randint(1, 3)):
            name = f"f{prefix}_{n}"
            place = self._place(depth, in_model or sort in OF_PYDANTIC)
            hints[name], values[name] = place
        body = self._add_mark(sort, hints, values)
        if sort == "generic":
            first = next(iter(hints))
            cls = self._class(sort, hints | {first: T}, body, Generic[T])
            hint = cls[hints[first]]
        else:
            hint = cls = self._class(sort, hints, body)
        if self._slips():
            return hint, self._misfit(sort, cls, values, in_model)
        return hint, cls(**values)

    def _add_mark(self, sort, hints, values):
        """Maybe add a field that pydantic writes in a special way; return the class's methods."""
        marks = [None, None, "exclude", "alias", "serializer", "computed", "note"]
        mark = self._random.choice(marks)
        if mark == "exclude" and sort not in WITHOUT_MARKS:
            hints["hidden"] = Annotated[str, Field(exclude=True)]
            values["hidden"] = f"g-{SECRET}"
        elif mark == "alias" and sort not in WITHOUT_MARKS:
            hints["user_name"] = Annotated[str, Field(serialization_alias="userName")]
            values["user_name"] = "ann"
        elif mark == "serializer" and sort in WITH_METHODS:
            hints["card"], values["card"] = str, f"h-{SECRET}"
            return {"mask": field_serializer("card")(lambda self, card: card[:2])}
        elif mark == "computed" and sort in OF_PYDANTIC:
            return {"total": computed_field(property(lambda _: 5), return_type=int)}
        elif mark == "note" and sort in WITH_METHODS:
            hints["note"], values["note"] = str, "text"
        return {}

    def _misfit(self, sort, cls, values, in_model):
        """Return a dict, or an instance of a subclass or of another class."""
        if "note" in values and not in_model:  # a subclass masks what its base shows
            self.may_be_refused = True
            subclass = self._class(sort, {"note": Masked}, base=cls)
            return subclass(**values | {"note": f"c-{PRIVATE}"})
        slip = self._random.choice(["wider", "dict", "stranger"])
        password = {"password": f"i-{SECRET}"}
        more = password if self._random.random() < 0.7 else {}
        if sort in TYPED_DICTS or (slip == "dict" and sort not in WITHOUT_MARKS):
            return values | more
        if slip == "stranger":
            self.may_be_refused = True  # its enums arrive plain, unlike those of a view
            stranger = self._class("model", dict.fromkeys(values | more, Any))
            return stranger(**values, **more)
        if slip == "wider" and sort != "named_tuple":
            return self._class(sort, {"password": str}, base=cls)(**values, **password)
        return cls(**values)

    def _name(self):
        self._count += 1
        return f"{self._prefix}_{self._count}"

    def _class(self, sort, hints, body=None, base=None):
        if sort in TYPED_DICTS:
            is_old = sort == "old_typed_dict" and not self._is_view
            module = typing if is_old else typing_extensions
            return module.TypedDict(self._name(), hints)
        if sort == "named_tuple":
            cls = typing.NamedTuple(self._name(), hints.items())
        else:
            bases = (base,) if base else ()
            if sort == "generic_model" or (sort == "model" and not base):
                bases = (BaseModel, *bases)
            body = (body or {}) | {"__annotations__": hints, "__module__": __name__}
            cls = types.new_class(self._name(), bases, {}, lambda ns: ns.update(body))
            cls = self._decorated(sort, cls)
        self.classes.append(cls)
        return cls

    def _decorated(self, sort, cls):
        if sort.endswith("model"):
            return cls
        if sort == "pydantic":
            return pydantic.dataclasses.dataclass(cls)
        if sort == "attrs" and not self._is_view:
            return attrs.define(cls)
        return dataclasses.dataclass(cls, slots=sort == "slots")
