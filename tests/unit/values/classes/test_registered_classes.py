"""Tests of registered classes: their instances arrive as they were sent, or not."""

from __future__ import annotations

import sys
from dataclasses import InitVar, dataclass, field
from enum import Enum, Flag, IntEnum, auto
from fractions import Fraction
from types import ModuleType

import msgpack
import pytest

from clusterkit.errors import ConfigError, EncodeError, MessageTooLarge
from clusterkit.values.classes import registration
from clusterkit.values.classes.register import register
from clusterkit.values.packed import extensions as ext
from clusterkit.values.validation import Undecodable
from clusterkit.wire import messages as m
from clusterkit.wire.codec import Codec
from tests.unit.values.carrying import carry, decode, encode

pytestmark = pytest.mark.usefixtures("own_names")


def content_of(value):
    """Return what is sent for an instance, beside the name of its class."""
    record = msgpack.unpackb(encode(value), ext_hook=lambda _, data: data)[m.VALUE]
    return msgpack.unpackb(record, ext_hook=msgpack.ExtType)[1]


# Dataclasses.


@dataclass
class Job:
    id: int
    state: str = field(default="new", init=False)
    tags: list[str] = field(default_factory=list, init=False)


@dataclass(frozen=True, slots=True)
class Scaled:
    number: int
    scale: InitVar[int] = 1
    result: int = field(init=False)

    def __post_init__(self, scale):
        object.__setattr__(self, "result", self.number * scale)


@dataclass
class Taxed:
    price: float
    steps: list[list[str]] = field(default_factory=list)

    def __post_init__(self):
        self.price *= 1.2
        self.steps.append(["taxed"])
        self.steps[0].append("again")
        self.is_ready = True


@dataclass
class Tree:
    """A node of a tree that knows its parent."""

    children: list[Tree] = field(default_factory=list)
    parent: Tree | None = field(default=None, init=False, repr=False, compare=False)

    def __post_init__(self):
        for child in self.children:
            child.parent = self


def test_a_field_that_is_no_argument_arrives():
    register(Job)
    job = Job(1)
    job.state, job.tags = "done", ["urgent"]
    assert carry(job) == job


def test_a_field_computed_from_an_initvar_arrives():
    register(Scaled)
    assert carry(Scaled(2, 5)).result == 10


def test_a_field_that_the_constructor_changes_arrives_as_it_was():
    register(Taxed)
    value = Taxed(100)
    assert carry(value) == value
    value.price = 7
    assert carry(value) == value


def test_the_constructor_still_sets_what_is_not_a_field():
    register(Taxed)
    assert carry(Taxed(100)).is_ready


def test_a_later_version_of_a_class_may_convert_an_earlier_form():
    @dataclass
    class Old:
        lines: str

    @dataclass
    class New:
        lines: list[str]

        def __post_init__(self):
            if isinstance(self.lines, str):
                self.lines = self.lines.split()

    register(name="Text")(Old)
    data = encode(Old("a b"))
    registration._registered.clear()
    register(name="Text")(New)
    assert decode(data) == New(["a", "b"])


def test_fields_that_are_no_arguments_are_sent_so_that_a_receiver_can_ignore_them():
    # A receiver drops unknown fields, but refuses an instance with a value that it cannot
    # decode. So these values are bytes.
    register(Job)
    assert content_of(Job(1)) == {
        "id": 1,
        "=state": msgpack.packb("new"),
        "=tags": msgpack.packb([]),
    }


def test_an_instance_with_only_its_arguments_gets_its_other_fields_from_the_constructor():
    register(Job)
    record = msgpack.ExtType(ext.INSTANCE, msgpack.packb(["Job", {"id": 1}]))
    assert decode(msgpack.packb([m.REPLY, 1, record])) == Job(1)


def test_a_field_whose_class_the_receiver_does_not_know_is_left_to_the_constructor():
    register(Job)
    register(Taxed)
    job = Job(1)
    job.state = Taxed(1)
    data = encode([job, 5])
    del registration._registered["Taxed"]
    assert decode(data) == [Job(1), 5]


@pytest.mark.parametrize("levels", [2, 30])
def test_a_tree_whose_nodes_know_their_parents_arrives(levels):
    register(Tree)
    tree = Tree()
    for _ in range(levels):
        tree = Tree([tree, Tree()])
    arrived = carry(tree)
    assert arrived == tree
    assert arrived.children[1].parent is arrived


def test_a_wide_tree_whose_nodes_know_their_parent_arrives():
    register(Tree)
    tree = Tree([Tree() for _ in range(3_000)])
    arrived = carry(tree)
    assert arrived == tree
    assert arrived.children[-1].parent is arrived


def test_a_field_that_holds_itself_is_left_to_the_constructor():
    register(Job)
    loop = ([],)
    loop[0].append(loop)
    job = Job(1)
    job.state, job.tags = loop, loop[0]
    assert carry(job) == Job(1)


def test_what_fits_only_without_the_other_fields_is_sent_without_them():
    register(Job)
    jobs = [Job(n) for n in range(10)]
    for job in jobs:
        job.state = "x" * 1_000
    codec = Codec(5_000)
    assert decode(codec.encode([m.REPLY, 1, jobs])) == [Job(n) for n in range(10)]
    assert decode(codec.encode([m.REPLY, 1, jobs[0]])) == jobs[0]
    with pytest.raises(MessageTooLarge):
        codec.encode([m.REPLY, 1, [jobs, "x" * 5_000]])


def test_a_field_without_a_value_is_named():
    register(Job)
    job = Job(1)
    del job.id
    with pytest.raises(EncodeError, match=r"the result: Job .* no attribute 'id'"):
        encode(job)


# Enums.


class Colour(Enum):
    RED = "red"
    ODD = object()


class Level(IntEnum):
    LOW = 1


class Mode(str, Enum):  # noqa: UP042 - unlike a StrEnum in its `str()`
    FAST = "fast"


class Right(Flag):
    READ = auto()
    WRITE = auto()


@pytest.mark.parametrize(
    "member",
    [
        *(Colour.RED, Colour.ODD, Level.LOW, Mode.FAST),
        *(Right.READ, Right.READ | Right.WRITE, Right(0)),
    ],
)
def test_a_member_of_a_registered_enum_arrives(member):
    register(type(member))
    assert carry([member]) == [member]
    assert carry({member}) == {member}
    assert type(carry(member)) is type(member)


def test_a_member_is_sent_by_name():
    register(Colour)
    assert content_of(Colour.RED) == "RED"


def test_a_member_that_the_receiver_does_not_know_is_undecodable():
    register(Colour)
    data = encode(Colour.RED)
    register(name="Colour")(Enum("Colour", ["BLUE"], module=__name__))
    assert isinstance(found := decode(data), Undecodable)
    assert "Colour has no member 'RED' on this node" in found.reason


@pytest.mark.parametrize(("member", "plain"), [(Level.LOW, 1), (Mode.FAST, "fast")])
def test_a_member_that_is_a_number_or_text_needs_no_registration(member, plain):
    arrived = carry(member)
    assert (arrived, type(arrived)) == (plain, type(plain))


# pydantic models.


def test_a_pydantic_model_arrives():
    pydantic = pytest.importorskip("pydantic")

    class Patch(pydantic.BaseModel, extra="allow"):
        name: str = pydantic.Field("", alias="theName")
        count: int | None = None
        _seen: int = pydantic.PrivateAttr(0)

        @pydantic.field_validator("name")
        def mark(cls, name):  # noqa: N805
            return name + "!"

    register(Patch)
    patch = Patch(theName="tea", note="more")
    patch._seen = 3
    arrived = carry(patch)
    assert arrived == patch
    assert arrived.name == "tea!"
    assert arrived._seen == 3
    assert arrived.model_dump(exclude_unset=True) == {"name": "tea!", "note": "more"}


def test_a_value_that_does_not_fit_a_pydantic_model_is_undecodable():
    pydantic = pytest.importorskip("pydantic")

    class Price(pydantic.BaseModel):
        amount: int

    register(Price)
    bad = carry(Price.model_construct(amount="5"))
    assert "Input should be a valid integer" in bad.reason


# Other classes.


def test_a_class_may_be_registered_with_its_conversion():
    register(Fraction, encode=str, decode=Fraction)
    assert carry({"a": [Fraction(1, 3)]}) == {"a": [Fraction(1, 3)]}


def test_a_conversion_works_in_a_decorator_and_with_a_name():
    @register(name="p", encode=lambda p: p.x, decode=lambda x: Point(x))
    class Point:
        def __init__(self, x):
            self.x = x

    assert carry(Point((1, 2))).x == (1, 2)
    assert "p" in registration._registered


@pytest.mark.parametrize(
    ("encode_", "message"),
    [
        (lambda _: {}["k"], r"result\[0\]: Fraction cannot be encoded: KeyError: 'k'"),
        (lambda value: value, "result: nested deeper than 64"),
        (lambda _: [1, object()], r"result\[0\]\[1\]: object is not a type"),
        (lambda _: {range(2): 1}, r"result\[0\]: key range.* is not"),
    ],
)
def test_an_encode_that_gives_nothing_to_send_is_reported(encode_, message):
    register(Fraction, encode=encode_, decode=Fraction)
    with pytest.raises(EncodeError, match=message):
        encode([Fraction(1)])


def test_a_decode_that_raises_makes_the_value_undecodable():
    register(Fraction, encode=str, decode=lambda text: {}[text])
    assert "KeyError: '1/3'" in carry(Fraction(1, 3)).reason


@pytest.mark.parametrize(
    ("what", "options", "message"),
    [
        (Fraction, {}, "register it with encode= and decode="),
        (Fraction, {"encode": str}, "needs both"),
        (str, {"encode": str, "decode": str}, "is sent without"),
    ],
)
def test_a_registration_that_would_not_work_is_refused(what, options, message):
    with pytest.raises(ConfigError, match=message):
        register(what, **options)


def test_a_name_given_with_a_dataclass_is_read_and_the_class_name_is_sent():
    # The first release ignored the name; its nodes know the class's.
    register(Job, name="job/2")
    assert registration._names[Job].name == "Job"
    record = msgpack.ExtType(ext.INSTANCE, msgpack.packb(["job/2", {"id": 1}]))
    assert decode(msgpack.packb([m.REPLY, 1, record])) == Job(1)


# Modules that are imported twice.

SOURCE = """
from dataclasses import dataclass
from clusterkit import register

@register
@dataclass
class Order:
    item: str
"""


def load(monkeypatch, name, file):
    module = ModuleType(name)
    module.__file__ = file
    monkeypatch.setitem(sys.modules, name, module)
    exec(SOURCE, vars(module))
    return module


def test_a_script_that_its_actors_import_has_one_class(monkeypatch):
    script = load(monkeypatch, "as_script", "/srv/shop.py")
    imported = load(monkeypatch, "shop", "/srv/shop.py")
    assert imported.Order is script.Order
    assert carry(imported.Order("tea")) == script.Order("tea")


def test_classes_of_different_modules_need_different_names(monkeypatch):
    load(monkeypatch, "shop", "/srv/shop.py")
    with pytest.raises(ConfigError, match=r"registered for shop\.Order; .* bar\.Order"):
        load(monkeypatch, "bar", "/srv/bar.py")
