"""The same drawn rejections arrive alike in calls, stored answers, steps, children and `result`."""

from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from enum import Enum, Flag, IntEnum, IntFlag, StrEnum
from http import HTTPStatus
from random import Random
from typing import Any, NamedTuple

import trio
from pydantic import SecretStr

from clusterkit import (
    DurableEntity,
    GenServer,
    Rejected,
    TaskRun,
    call,
    register,
    saga,
)
from clusterkit.runtime.faults import BRIEF, text_of
from clusterkit.runtime.rejections import MEMBERS
from tests.marks import FULL, few_seeds
from tests.promises import Promise

COUNT = 60 if FULL else 12

Cause = Enum("Cause", "FUNDS STOLEN")
Grade = StrEnum("Grade", "FREE PRO")
Urgency = IntEnum("Urgency", "NONE HIGH", start=0)
Right = Flag("Right", "READ WRITE")
Mode = IntFlag("Mode", "FAST SAFE")
Brand = register(Enum("Brand", "VISA"), name="drawn rejections' brand")


def local_enum():
    class Hidden(Enum):
        ONE = object()  # its value could not be sent

    return Hidden


@register
@dataclass(frozen=True)
class SentFee:
    cents: int


@dataclass(frozen=True)
class UnsentFee:
    cents: int


class Opaque:
    def __repr__(self):
        return "opaque"


class ClientsRefusal(Rejected):
    code = "drawn_refusal"


class ServicesRefusal(Rejected):
    code = "drawn_refusal"


class NarrowerRefusal(ServicesRefusal):
    pass


class UncodedRefusal(Rejected):
    __slots__ = ("first",)


class AnnotatedRefusal(Rejected):
    code = "drawn_annotated"
    first: Any
    fee: UnsentFee
    grade: str


CLASSES = {
    Rejected: {Rejected},
    ClientsRefusal: {Rejected, ClientsRefusal},
    ServicesRefusal: {Rejected, ClientsRefusal, ServicesRefusal},
    NarrowerRefusal: {Rejected, ClientsRefusal, ServicesRefusal, NarrowerRefusal},
    UncodedRefusal: {Rejected, UncodedRefusal},
    AnnotatedRefusal: {Rejected, AnnotatedRefusal},
}
"""Each class, with those whose `except` catches it."""

KEYS = [
    *(None, 7, "text", b"raw", date(2030, 1, 1), Decimal("1.50"), Brand.VISA),
    *(Cause.FUNDS, Grade.PRO, Urgency.NONE, HTTPStatus.GONE, local_enum().ONE),
    *(Right(0), Right.READ | Right.WRITE, Mode.FAST | Mode.SAFE, Mode(8)),
    *(
        (f"{__name__}:Cause", "FUNDS"),
        (None, 1),
        (MEMBERS,),
        (),
    ),  # these look like tags
]
STRANDED = [
    *(OSError("no route"), Rejected("inner"), UnsentFee(5), Opaque()),
    *(2**70, "\ud800", SecretStr("sesame")),
]


def drawn_value(rng, stranded, levels=3):
    """Return a value, and add its parts that cannot travel to `stranded`."""
    cls = (
        rng.choice([None, None, list, tuple, dict, set, frozenset]) if levels else None
    )
    if cls is None and rng.random() < 0.15:
        stranded.append(rng.choice(STRANDED))
        return stranded[-1]
    if cls is None:
        return rng.choice([*KEYS, SentFee(5), 1.5, True])
    keys = rng.sample(KEYS, rng.randrange(4))
    if cls in (set, frozenset):
        return cls(keys)
    items = [drawn_value(rng, stranded, levels - 1) for _ in keys]
    return dict(zip(keys, items, strict=True)) if cls is dict else cls(items)


class Drawn(NamedTuple):
    """A rejection, and what must arrive of it as a local and as an encoded copy."""

    error: Rejected
    local: Any
    encoded: Any


def drawn(number):
    rng = Random(number)
    cls = rng.choice([*CLASSES])
    names = [
        *range(rng.randrange(4)),
        *rng.sample(["first", "second"], rng.randrange(3)),
    ]
    values, arriving = {}, {}
    for name in names:
        value = values[name] = drawn_value(rng, stranded := [])
        while stranded and (cls, name) == (
            AnnotatedRefusal,
            "first",
        ):  # JSON may hold it
            value = values[name] = drawn_value(rng, stranded := [])
        arriving[name] = text_of(value, BRIEF) if stranded else value
    if cls is AnnotatedRefusal:
        for each in values, arriving:
            each.update(fee=UnsentFee(3), grade=Grade.PRO)
    error = cls(*(value for name, value in values.items() if type(name) is int))
    for name, value in values.items():
        if type(name) is str:
            setattr(error, name, value)
    if cls is Rejected and rng.random() < 0.5:
        error.code = "of no class"
    head = CLASSES[cls], error.code
    return Drawn(error, (*head, typed(values)), (*head, typed(arriving)))


def typed(value):
    """Return what is equal for two values only if all their parts have the same types."""
    cls = type(value)
    if cls in (dict, set, frozenset):
        return cls, frozenset(map(typed, value.items() if cls is dict else value))
    if isinstance(value, Exception):
        return cls, value.args
    if cls is Opaque:
        return cls
    return cls, tuple(map(typed, value)) if cls in (list, tuple) else value


def shape(error):
    names = [n for n in ("first", "second", "fee", "grade") if hasattr(error, n)]
    values = dict(enumerate(error.args)) | {n: getattr(error, n) for n in names}
    return {c for c in CLASSES if isinstance(error, c)}, error.code, typed(values)


async def shape_of(awaitable):
    try:
        await awaitable
    except Rejected as error:
        return shape(error)
    raise AssertionError("it has not been rejected")


class Relay(GenServer):
    @call(concurrent=True)
    async def refuse(self, number: int, route: list[str]) -> None:
        if not route:
            raise drawn(number).error
        relay = self.node.ref(Relay, "relay", at=route[0])
        await relay.call(Relay.refuse, number, route[1:])


def refuser(seen, tries):
    """Return an entity whose saga adds what it catches to `seen`, by the rejection's number."""

    class Refuser(DurableEntity[bool], kind="refuser"):
        @call
        async def refuse(self, number: int) -> None:
            tries.append(number)
            raise drawn(number).error

        @call
        def resume(self) -> None:
            self.state = True

        @saga(public=True)
        async def fail(self, run: TaskRun, number: int) -> None:
            await run.step("refuse", self.refuse, number)

        @saga(public=True)
        async def catch(self, run: TaskRun, number: int) -> None:
            other = self.node.entity(Refuser, f"other {number}")
            relay = self.node.ref(Relay, "relay", at="b")
            caught = [
                await shape_of(run.step("step", self.refuse, number)),
                await shape_of(run.update("update", self.refuse, number)),
                await shape_of(run.step("call", other.call, Refuser.refuse, number)),
                await shape_of(run.step("hops", relay.call, Relay.refuse, number, [])),
                await shape_of(run.child("child", other, Refuser.fail, number)),
            ]
            seen.setdefault(number, []).append(caught)
            await run.until("resumed", lambda: self.state)
            await run.child("last", other, Refuser.fail, number)

    return Refuser


@Promise("rejection-arrives-alike")
@few_seeds
async def test_each_way_gives_the_same(sim, caplog):
    cls = refuser(seen := {}, tries := [])
    options = {"actors": {"relay": Relay}}
    a = await sim.start("a", entities=[cls], store="db", **options)
    b = await sim.start("b", seeds=[a.address], **options)
    b._runtime.copies = (
        False  # as outside of the simulator, which encodes local messages
    )
    await sim.converged()
    numbers = range(sim.seed * COUNT, (sim.seed + 1) * COUNT)
    relay = b.ref(Relay, "relay", at="b")

    for number in numbers:
        _, local, encoded = drawn(number)
        assert await shape_of(relay.call(Relay.refuse, number, [])) == local
        for route in ["a"], ["b", "a", "a", "b", "a"]:
            assert await shape_of(relay.call(Relay.refuse, number, route)) == encoded
        entity = b.entity(cls, number)
        assert (
            await shape_of(entity.idempotent("k").call(cls.refuse, number)) == encoded
        )
        await entity.post(cls.catch, number)
    with trio.fail_after(60):
        while len(seen) < COUNT:
            await trio.sleep(1)

    await sim.crash("a")
    a = await sim.restart("a")
    for number in numbers:
        encoded = drawn(number).encoded
        entity = a.entity(cls, number).within(120)
        assert (
            await shape_of(entity.idempotent("k").call(cls.refuse, number)) == encoded
        )
        await entity.call(cls.resume)
        assert await shape_of(entity.result(cls.catch)) == encoded
        assert len(seen[number]) > 1, "no replay has read the steps"
        assert seen[number] == [[encoded] * 5] * len(seen[number])
        assert tries.count(number) == 6
    assert "task_stuck" not in caplog.text
