"""A rejection keeps its class and the types of its annotated attributes, on each way."""

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum, Flag, StrEnum
from http import HTTPStatus
from uuid import uuid4

import pytest
import trio
from pydantic import SecretStr

from clusterkit import DurableEntity, GenServer, Rejected, TaskRun, call, register, saga
from clusterkit.runtime import rejection_members
from clusterkit.runtime.faults import fault_forms, from_fault
from clusterkit.runtime.rejections import MEMBERS, ORIGIN, TYPED
from clusterkit.wire import messages as m
from clusterkit.wire.codec import Codec
from tests.marks import few_seeds

Why = Enum("Why", "FUNDS STOLEN")
Tier = StrEnum("Tier", "FREE PRO")
Legacy = register(StrEnum("Legacy", "OLD"), plain=True)


@dataclass
class Shortfall:
    cents: int


class Refusal(Rejected):
    def __init__(self, why: Why) -> None:
        super().__init__("no")
        self.why = why


class Shop:
    class Declined(Refusal):
        pass


class Bank:
    class Declined(Refusal):
        tiers: "list[Tier]"

        def __init__(self, why, lacking: Shortfall | None) -> None:
            super().__init__(why)
            self.lacking, self.tiers = lacking, [Tier.PRO]


def declined():
    return Bank.Declined(Why.FUNDS, Shortfall(5))


def is_whole(error):
    values = type(error), error.why, error.lacking, type(error.tiers[0])
    return values == (Bank.Declined, Why.FUNDS, Shortfall(5), Tier)


caught = []


class Teller(GenServer):
    @call
    def charge(self) -> None:
        raise declined()


class Card(DurableEntity[int], kind="card"):
    @call
    async def charge(self) -> None:
        raise declined()

    @call
    def resume(self) -> None:
        self.state = 1

    @saga(public=True)
    async def pay(self, run: TaskRun) -> None:
        try:
            await run.step("charge", self.charge)
        except Bank.Declined as error:
            caught.append(is_whole(error))
            await run.until("resumed", lambda: self.state > 0)
            raise


async def assert_declined(awaitable):
    with pytest.raises(Rejected) as raised:
        await awaitable
    assert is_whole(raised.value)


@few_seeds
async def test_in_calls_in_repeated_calls_and_in_stored_steps(sim, caplog):
    caught.clear()
    a = await sim.start("a", entities=[Card], actors={"teller": Teller}, store="db")
    b = await sim.start("b", seeds=[a.address])
    await sim.converged()
    for node in a, b:
        await assert_declined(node.ref(Teller, "teller", at="a").call(Teller.charge))
        await assert_declined(node.entity(Card, "1").idempotent("k").call(Card.charge))
    await a.entity(Card, "1").post(Card.pay)
    while not caught:
        await trio.sleep(1)
    await sim.stop("a")
    card = (await sim.start("c", entities=[Card], store="db")).entity(Card, "1")
    await assert_declined(card.idempotent("k").call(Card.charge))
    await card.call(Card.resume)
    await assert_declined(card.result(Card.pay))
    assert caught[1:]  # a replay has read the stored step
    assert all(caught)
    assert "task_stuck" not in caplog.text


def form_of(error, most=2**20):
    """Return the code, the details and the attributes that are sent for an error."""
    codec = Codec(most)
    for form in fault_forms(error, codec.encode):
        try:
            data = codec.encode([m.FAULT, 0, *form])
        except Exception:
            continue
        return codec.decode(b"\x91" + data)[0][2:]
    raise AssertionError


def arrived(code, details, *beside):
    return from_fault(code, details, {}, beside)


@pytest.mark.parametrize("has_code", [False, True], ids=["name", "code"])
def test_of_two_namesakes_the_raised_class_catches_and_so_does_its_code(has_code):
    name = f"rejection_{uuid4().hex}"  # the classes of an earlier run stay known
    body = {"code": name} if has_code else {}
    first, second = (type(name, (Rejected,), {"__module__": n, **body}) for n in "ab")
    assert type(arrived(*form_of(first()))) is first
    assert isinstance(error := arrived(*form_of(second())), second)
    assert isinstance(error, first) == has_code
    assert isinstance(arrived(*form_of(error)), second)  # a handler passes it on
    code, details, attributes = form_of(second())
    for origin in None, f"moved:{name}", "a:Renamed", 7:  # 0.11.0 has stored none
        assert type(arrived(code, details, attributes | {ORIGIN: origin})) is first


class Refusal(str, Enum):  # noqa: UP042 - unlike a StrEnum, it prints its name
    FUNDS = "too little money"


class Labelled(str, Enum):  # noqa: UP042
    FUNDS = "funds"

    def __str__(self):
        return "Please top up."


Level = Enum("Level", "LOW", type=int)


@pytest.mark.parametrize(
    ("args", "text"),
    [
        ((Refusal.FUNDS,), "too little money"),
        ((Refusal.FUNDS, Tier.PRO, 3), "('too little money', 'pro', 3)"),
        ((Level.LOW,), "1"),
        ((Labelled.FUNDS,), "Please top up."),
        ((Why.FUNDS,), "Why.FUNDS"),
    ],
)
def test_its_text_has_the_value_of_a_member_that_is_a_text_or_number(args, text):
    for error in Rejected(*args), arrived(*form_of(Rejected(*args))):
        assert str(error) == text
        assert [*map(type, error.args)] == [*map(type, args)]


class Mixed(Rejected):
    lines: Sequence[float]
    token: SecretStr
    legacy: Legacy
    wrong: int
    unknown: "Missing"  # noqa: F821


def test_what_an_annotation_must_not_change():
    error = Mixed()
    vars(error).update(lines=(1, 2), token=SecretStr("sesame"), legacy=Legacy.OLD)
    vars(error).update(wrong=Why.FUNDS, unknown=Why.FUNDS, bare=Why.FUNDS)
    form = form_of(error)
    assert TYPED not in form[2]
    assert "sesame" not in repr(form)
    copy = arrived(*form)
    assert (copy.lines, type(copy.legacy)) == ((1, 2), str)
    assert {copy.wrong, copy.unknown, copy.bare} == {Why.FUNDS}


@pytest.mark.parametrize("typed", [1, {"why": 1}, {"why": b"{"}, {"why": b'"LOST"'}])
def test_an_attribute_that_does_not_fit_arrives_as_text(typed):
    code, details, attributes = form_of(declined())
    assert arrived(code, details, attributes | {TYPED: typed}).why == "Why.FUNDS"


def with_copy(copy):
    """Return the argument that arrives beside this tagged copy of it."""
    return arrived("rejected", ["rejected", ["usual"]], {MEMBERS: {0: copy}}).args[0]


def test_a_member_of_a_moved_enum_is_found_unless_it_has_a_namesake():
    name = f"Moved{uuid4().hex}"  # the classes of an earlier run stay known
    moved = Enum(name, "A B", module="new")
    assert with_copy((f"old:{name}", "A")) is moved.A
    namesake = Enum(name, "A", module="other")
    assert with_copy((f"old:{name}", "A")) == "usual"
    assert with_copy((f"old:{name}", "B")) is moved.B
    assert with_copy((f"other:{name}", "A")) is namesake.A


Access = Flag("Access", "READ")


@pytest.mark.parametrize(
    "copy",
    [
        *(
            ("this:Unknown", "A"),
            (f"{__name__}:Why", "LOST"),
            (f"{__name__}:Access", 2),
        ),
        *((f"{__name__}:declined", "A"), (f"{__name__}:Why", []), (1, 2), (), ("a",)),
        [(f"{__name__}:Why", "FUNDS"), ("this:Unknown", "A")],
    ],
    ids=repr,
)
def test_an_unknown_or_damaged_member_arrives_in_its_usual_form(copy):
    assert with_copy(copy) == "usual"
    assert "this" not in sys.modules  # the receiver has not imported it


def test_an_imported_enum_is_found_without_a_search(monkeypatch):
    monkeypatch.setattr(rejection_members, "_sent", {})
    monkeypatch.delattr(rejection_members.MemberFinder, "_enums_by_name")
    assert with_copy(("http:HTTPStatus", 410)) is HTTPStatus.GONE


def test_members_that_do_not_fit_into_the_message_cost_no_attribute():
    error = Mixed()
    error.tiers, error.text = [Tier.PRO] * 50, "x" * 3000
    copy = arrived(*form_of(error, 4096))
    assert (type(copy), copy.tiers, copy.text) == (Mixed, ["pro"] * 50, error.text)


def test_a_value_that_contains_itself_becomes_text_and_the_others_stay():
    cycle = [Why.FUNDS]
    cycle += cycle, cycle
    copy = arrived(*form_of(Rejected(cycle, Why.FUNDS, 7)))
    assert copy.args == (str(cycle), Why.FUNDS, 7)


def test_the_value_of_a_member_and_a_secret_beside_it_are_not_sent():
    key = Enum("Key", {"LIVE": "sesame"}).LIVE
    form = form_of(Rejected(key, SecretStr("sesame"), [Why.FUNDS, SecretStr("sesame")]))
    assert "sesame" not in repr(form)
    assert arrived(*form).args[0] is key
