"""Each form in which an annotation can name the class `X`, as the source of an application."""

import sys
from typing import NamedTuple

HEAD = """
from dataclasses import dataclass
from enum import StrEnum
import typing
from typing import Annotated, Generic, NamedTuple, NewType, NotRequired, Optional, Union
import attrs
import pydantic
from typing_extensions import TypeAliasType, TypedDict, TypeVar
from clusterkit import DurableEntity, call, feed

T, U = TypeVar("T"), TypeVar("U")
"""

ENTITY = """
@dataclass
class State:
    value: Optional[{0}] = None

class Account(DurableEntity[State], kind="{kind}"):
    @call
    def take(self, value: {0}) -> None: ...

    @feed
    def shown(self) -> {0}: ...
"""


class Shape(NamedTuple):
    """What holds the `X` in a value: the source of that value, and that of its JSON."""

    value: str
    json: str


BARE = Shape("x", "x")
LIST = Shape("[x]", "[x]")
NESTED = Shape("[[[x]]]", "[[[x]]]")
MAP = Shape("{'body': x}", "{'body': x}")
KEYS = Shape("dict(body=x)", MAP.json)
BOX = Shape("Box(body=x)", MAP.json)
MODEL = Shape("Used.model_construct(body=x)", MAP.json)


class Form(NamedTuple):
    """An annotation, and the definitions that it needs."""

    shape: Shape
    annotation: str
    source: str = ""


BATCH = "Batch = TypeAliasType('Batch', list[T], type_params=(T,))\n"
DEFAULT = "D = TypeVar('D', default=X)\n"
ENVELOPE = "class Envelope(TypedDict, Generic[T]):\n    body: T\n"
CRATE = "@dataclass\nclass Crate(Generic[T]):\n    body: T\n"
PAGE = "class Page(pydantic.BaseModel, Generic[T]):\n    body: T\n"

FORMS = {
    "a class": Form(BARE, "X"),
    "text": Form(BARE, "'X'"),
    "an alias": Form(BARE, "A", "A = TypeAliasType('A', X)"),
    "an alias of text": Form(BARE, "A", "A = TypeAliasType('A', 'X')"),
    "a NewType": Form(BARE, "A", "A = NewType('A', X)"),
    "Annotated": Form(BARE, "Annotated[X, 'a remark']"),
    "a bound": Form(BARE, "B", "B = TypeVar('B', bound=X)"),
    "a bound as text": Form(BARE, "B", "B = TypeVar('B', bound='X')"),
    "constraints": Form(BARE, "C", "C = TypeVar('C', X, bytes)"),
    "a list": Form(LIST, "list[X]"),
    "text in a list": Form(LIST, "list['X']"),
    "typing.List": Form(LIST, "typing.List['X']"),
    "a generic alias": Form(LIST, "Batch[X]", BATCH),
    "an assigned generic alias": Form(LIST, "Batch[X]", "Batch = list[T]"),
    "an alias of a generic alias": Form(
        LIST, "A[X]", f"{BATCH}A = TypeAliasType('A', Batch[U], type_params=(U,))"
    ),
    "an alias with a default": Form(
        LIST, "A", f"{DEFAULT}A = TypeAliasType('A', list[D], type_params=(D,))"
    ),
    "nested lists": Form(NESTED, "list[list[list[X]]]"),
    "a generic alias in itself": Form(NESTED, "Batch[Batch[Batch[X]]]", BATCH),
    "a recursive alias": Form(NESTED, "Tree", "Tree = list[Union[X, 'Tree']]"),
    "a recursive TypeAliasType": Form(
        NESTED, "Tree", "Tree = TypeAliasType('Tree', 'list[X | Tree]')"
    ),
    "a dict": Form(MAP, "dict[str, X]"),
    "swapped variables": Form(
        MAP, "A[X, str]", "A = TypeAliasType('A', dict[U, T], type_params=(T, U))"
    ),
    "a TypedDict": Form(KEYS, "A", "class A(TypedDict):\n    body: X"),
    "an optional key": Form(KEYS, "A", "class A(TypedDict):\n    body: NotRequired[X]"),
    "a generic TypedDict": Form(KEYS, "Envelope[X]", ENVELOPE),
    "an inherited TypedDict": Form(KEYS, "A", f"{ENVELOPE}class A(Envelope[X]): ..."),
    "a TypedDict inherited twice": Form(
        KEYS,
        "A",
        f"{ENVELOPE}class B(Envelope[U], Generic[U]): ...\nclass A(B[X]): ...",
    ),
    "a TypedDict with a default": Form(
        KEYS, "A", f"{DEFAULT}class A(TypedDict, Generic[D]):\n    body: D"
    ),
    "a dataclass": Form(BOX, "Box", "@dataclass\nclass Box:\n    body: X"),
    "a generic dataclass": Form(BOX, "Box[X]", CRATE.replace("Crate", "Box")),
    "an inherited dataclass": Form(
        BOX, "Box", f"{CRATE}class B(Crate[X]): ...\n@dataclass\nclass Box(B): ..."
    ),
    "a dataclass with a default": Form(
        BOX, "Box", f"{DEFAULT}@dataclass\nclass Box(Generic[D]):\n    body: D"
    ),
    "a generic attrs class": Form(
        BOX, "Box[X]", "@attrs.define\nclass Box(Generic[T]):\n    body: T"
    ),
    "a generic named tuple": Form(
        BOX, "Box[X]", "class Box(NamedTuple, Generic[T]):\n    body: T"
    ),
    "a model": Form(MODEL, "Used", "class Used(pydantic.BaseModel):\n    body: X"),
    "a generic model": Form(MODEL, "Page[X]", f"{PAGE}Used = Page[X]"),
    "an inherited model": Form(MODEL, "Used", f"{PAGE}class Used(Page[X]): ..."),
}
"""Most shapes begin with their plain form."""

if sys.version_info >= (3, 12):
    FORMS |= {
        "a type statement": Form(BARE, "A", "type A = X"),
        "a generic type statement": Form(LIST, "A[X]", "type A[V] = list[V]"),
        "a recursive type statement": Form(
            NESTED, "A[X]", "type A[V] = list[V | A[V]]"
        ),
        "a TypedDict with a parameter": Form(
            KEYS, "A[X]", "class A[V](TypedDict):\n    body: V"
        ),
        "a dataclass with a parameter": Form(
            BOX, "Box[X]", "@dataclass\nclass Box[V]:\n    body: V"
        ),
        "a parameter beside the module's T": Form(
            BOX, "Box[X]", "@dataclass\nclass Box[T]:\n    body: T"
        ),
        "a key's parameter beside the module's T": Form(
            KEYS, "A[X]", "class A[T](TypedDict):\n    body: T"
        ),
        "a parameter with a bound": Form(
            BOX, "Box", "@dataclass\nclass Box[V: X]:\n    body: V"
        ),
    }


class CheckerForm(NamedTuple):
    """The parameters of a handler that name the enum `Plan` as only a type checker sees it.

    Attributes:
        parameters: Those after `self`.
        call: The source of a tuple with the arguments and the keyword arguments for the value `x`.
        hidden: A line under `if TYPE_CHECKING:`. The module `{plans}` defines `Plan`.
        source: What follows that block.
        bases: The bases of the handler's class.
        heirs: Defines `Shop`, the subclass of the handler's class `Base`.
    """

    parameters: str
    call: str = "[x], {}"
    hidden: str = "from {plans} import Plan"
    source: str = ""
    bases: str = "GenServer"
    heirs: str = "class Shop(Base): ..."


PLANS = """
from enum import StrEnum
from typing import TYPE_CHECKING
from typing_extensions import TypeAliasType
if TYPE_CHECKING:
    Hidden = list[Plan]
Quoted, Text, Named = list["Plan"], "list[Plan]", TypeAliasType("Named", "list[Plan]")
class Plan(StrEnum):
    PRO = "pro"
    FREE = "free"
"""

ACTOR = """
from typing import TYPE_CHECKING, Literal, TypeAlias, Unpack
from clusterkit import GenServer
if TYPE_CHECKING:
    {0.hidden}
{0.source}
class Base({0.bases}):
    @call
    def take(self, {0.parameters}) -> None: ...
{0.heirs}
"""

IN_LIST, AS_KEY, LAST = "[[x]], {}", "[], dict(plan=x)", "[1, x, x], {}"
LOADED = "from {plans} import Plan\n"
OPTIONS = f"{LOADED}class Options(TypedDict):\n    plan: Plan\n"
GENERIC = CheckerForm(
    "plan: T",
    source=LOADED,
    bases="GenServer, Generic[T]",
    heirs="class Shop(Base[Plan]): ...",
)

CHECKER_FORMS = {
    "an import": CheckerForm("plan: 'Plan'"),
    "an optional import": CheckerForm("plan: 'Plan | None'"),
    "an import in a list": CheckerForm("plans: list['Plan']", IN_LIST),
    "an import in a Literal": CheckerForm("plan: 'Literal[Plan.FREE, Plan.PRO]'"),
    "a renamed import": CheckerForm(
        "plan: 'P'", hidden="from {plans} import Plan as P"
    ),
    "a star import": CheckerForm("plan: 'Plan'", hidden="from {plans} import *"),
    **{
        f"an import {place}": CheckerForm("plan: 'Plan'", hidden="pass", source=source)
        for place, source in {
            "under else": f"if not TYPE_CHECKING: pass\nelse: {LOADED}",
            "under or": f"if TYPE_CHECKING or not T: {LOADED}",
            "under try": f"try:\n  if TYPE_CHECKING: {LOADED}except ImportError: pass",
            "for a version": "import sys\nif TYPE_CHECKING:\n"
            f"  if sys.version_info < (3, 9): Plan = str\n  else: {LOADED}",
        }.items()
    },
    "an imported module": CheckerForm("plan: 'p.Plan'", hidden="import {plans} as p"),
    "an alias of an import": CheckerForm(
        "plans: A", IN_LIST, source="A = list['Plan']"
    ),
    "a text alias of an import": CheckerForm(
        "plans: A", IN_LIST, source="A: TypeAlias = 'list[Plan]'"
    ),
    "a TypeAliasType of an import": CheckerForm(
        "plans: A", IN_LIST, source="A = TypeAliasType('A', 'list[Plan]')"
    ),
    "a hidden alias": CheckerForm("plans: 'A'", IN_LIST, "A = list[Plan]", LOADED),
    "a hidden recursive alias": CheckerForm(
        "plans: 'A'", "[[[x]]], {}", "A: TypeAlias = 'list[Plan | A]'", LOADED
    ),
    **{
        f"an imported alias, {name}": CheckerForm(
            f"plans: '{name}'", IN_LIST, f"from {{plans}} import {name}"
        )
        for name in ("Hidden", "Quoted", "Text", "Named")
    },
    **{
        f"another module's alias, {name}": CheckerForm(
            f"plans: {name}", IN_LIST, "pass", f"from {{plans}} import {name}"
        )
        for name in ("Quoted", "Text")
    },
    "unpacked keys": CheckerForm("**options: Unpack[Options]", AS_KEY, source=OPTIONS),
    "a starred tuple": CheckerForm("n, *plans: *tuple[Plan, ...]", LAST, source=LOADED),
    "a starred tuple of an import": CheckerForm("n, *plans: *tuple['Plan', ...]", LAST),
    "an unpacked tuple": CheckerForm(
        "*args: Unpack[tuple[int, Plan, Plan]]", LAST, source=LOADED
    ),
    "a tuple with a starred part": CheckerForm(
        "*args: *tuple[int, *tuple[Plan, ...]]", LAST, source=LOADED
    ),
    "a generic actor": GENERIC,
    "a generic actor's list": GENERIC._replace(
        parameters="plans: list[T]", call=IN_LIST
    ),
    "a generic actor's import": GENERIC._replace(
        source="", heirs="class Shop(Base['Plan']): ..."
    ),
    "a generic actor's keys": GENERIC._replace(
        parameters="**options: Unpack[Options[T]]",
        call=AS_KEY,
        source=f"{LOADED}class Options(TypedDict, Generic[U]):\n    plan: U",
    ),
    "a generic actor, inherited twice": GENERIC._replace(
        call=IN_LIST, heirs="class B(Base[list[U]]): ...\nclass Shop(B[Plan]): ..."
    ),
    "a generic actor with any number of arguments": GENERIC._replace(
        parameters="plans: list[T]",
        call=IN_LIST,
        source=f"{LOADED}Ts = typing.TypeVarTuple('Ts')",
        bases="GenServer, Generic[*Ts, T]",
        heirs="class Shop(Base[int, int, Plan]): ...",
    ),
    "a generic actor in a diamond": GENERIC._replace(
        heirs="class A(Base): ...\nclass B(Base[Plan]): ...\nclass Shop(A, B): ..."
    ),
}

if sys.version_info >= (3, 12):
    CHECKER_FORMS |= {
        "a type statement of an import": CheckerForm(
            "plans: A", IN_LIST, source="type A = list[Plan]"
        ),
        "a generic type statement of an import": CheckerForm(
            "plans: A[Plan]",
            IN_LIST,
            "from collections.abc import Sequence",
            f"{LOADED}type A[V] = Sequence[V]",
        ),
    }

if sys.version_info >= (3, 14):
    SEQUENCE = "from collections.abc import Sequence"
    CHECKER_FORMS |= {
        "a lazy import": CheckerForm("plans: list[Plan] | None", IN_LIST),
        "a lazy import beside a class": CheckerForm("plan: Plan | bytes"),
        "a lazy container": CheckerForm(
            "plans: Row[Plan]", IN_LIST, f"{SEQUENCE} as Row", LOADED
        ),
        "a generic actor's lazy container": GENERIC._replace(
            parameters="plans: Sequence[T]", call=IN_LIST, hidden=SEQUENCE
        ),
    }

RECORD = "@dataclass\nclass X:\n    amount: int = 0\n"


def source_of(form, x=RECORD, *, is_text=False, kind="account"):
    """Return a module with the class `x`, and an entity whose annotations have the form."""
    future = "from __future__ import annotations" * is_text
    entity = ENTITY.format(form.annotation, kind=kind)
    return f"{future}\n{HEAD}\n{x}\n{form.source}\n{entity}"
