"""Valid instances that their own constructors refuse or change.

`format1/awkward_rows.json` has them as the first release with a store saved them. Only
add to this file: those rows need the classes as they are.
"""

import datetime as dt
from dataclasses import InitVar, dataclass, field
from decimal import Decimal
from enum import Enum, StrEnum
from typing import Annotated, Literal
from uuid import UUID

import pydantic
from pydantic import Base64Bytes, BaseModel, Field, FutureDatetime, Json, RootModel

from clusterkit import register

PASSED = dt.datetime(2020, 1, 1, tzinfo=dt.UTC)


class Shade(Enum):
    DARK = 1


class Unregistered(StrEnum):
    PAID = "paid"


class Defaults(BaseModel):
    total: Decimal = 0
    note: str = None
    id: str = Field(default_factory=lambda: UUID(int=7))


class EnumValues(BaseModel, use_enum_values=True):
    shade: Shade
    more: list[Shade] = []


class PlainMember(BaseModel):
    status: Unregistered


class Parsed(BaseModel):
    data: Json[dict[str, int]]
    anything: Json
    raw: Base64Bytes


class Offer(BaseModel, frozen=True):
    until: FutureDatetime
    kind: Literal["a", "b"] = "a"
    _seen: int = 0


class Stock(BaseModel, extra="allow"):
    count: Annotated[int, Field(ge=0, alias="theCount")]
    price: Decimal = Decimal(1)


class Words(BaseModel):
    words: list[str]

    @pydantic.field_validator("words", mode="before")
    @classmethod
    def split(cls, text):
        return text.split()


class Document(RootModel[Json[list[int]]]):
    pass


@pydantic.dataclasses.dataclass
class Aliased:
    name: str = Field(alias="theName")
    note: str | None = Field(None, alias="theNote")


@pydantic.dataclasses.dataclass(frozen=True, slots=True)
class Upload:
    raw: Base64Bytes
    data: Json[list[int]]


@dataclass
class Balance:
    cents: int
    history: list[int] = field(default_factory=list, init=False)

    def __post_init__(self):
        self.currency = "EUR"
        if self.cents < 0:
            raise ValueError("no debts")


@dataclass
class Salted:
    text: str
    salt: InitVar[str]


class Nest(BaseModel):
    balances: dict[str, Balance]
    offer: Offer | None


CLASSES = [
    *(Shade, Defaults, EnumValues, PlainMember, Parsed, Offer, Stock, Words, Document),
    *(Aliased, Upload, Balance, Salted, Nest),
]
for cls in CLASSES:
    register(name=f"awkward.{cls.__name__}")(cls)


def changed(instance, **values):
    for name, value in values.items():
        setattr(instance, name, value)
    return instance


def values():
    offer = changed(Offer.model_construct(until=PASSED), _seen=3)
    debt = changed(Balance(5), cents=-5, history=[5])
    return {
        "defaults": Defaults(),
        "enum values": EnumValues(shade=Shade.DARK, more=[Shade.DARK]),
        "plain member": PlainMember(status="paid"),
        "parsed": Parsed(data='{"a": 1}', anything="[1]", raw=b"/wA="),
        "passed": offer,
        "past a constraint": changed(Stock(theCount=1, more="x"), count=-1),
        "an equal number": changed(Stock(theCount=1), price=0),
        "split": Words(words="a b"),
        "root": Document("[1]"),
        "aliased": Aliased(theName="a", theNote="b"),
        "upload": Upload(b"/wA=", "[1]"),
        "past post_init": debt,
        "initvar": Salted("a", "b"),
        "nested": [Nest(balances={"a": debt}, offer=offer)],
    }
