"""Classes that an annotation names travel without `register`."""

from __future__ import annotations

import sys
from dataclasses import dataclass
from textwrap import dedent
from types import ModuleType

import pytest

from clusterkit import Rejected, register
from clusterkit.errors import EncodeError
from clusterkit.runtime.faults import fault_forms
from clusterkit.values.classes import registration
from clusterkit.values.classes.annotated_classes import AnnotatedClasses
from clusterkit.wire import messages as m
from clusterkit.wire.codec import Codec
from clusterkit.wire.stream_values import decode_value, encode_value

pytestmark = pytest.mark.usefixtures("own_names")

HEAD = """
from dataclasses import dataclass, field
from enum import Enum, IntEnum, StrEnum
from typing import *
from pydantic import BaseModel
from clusterkit import *
T = TypeVar("T")
"""
ITEM = """
@dataclass
class Item:
    n: int = 1
"""
SHOP = """
class Shop(GenServer):
    @call
    def put(self, value: {}) -> None: ...
"""


@pytest.fixture(params=["", "from __future__ import annotations"], ids=["", "text"])
def load(request, monkeypatch):
    def load(*parts, name="shop"):
        module = sys.modules.get(name) or ModuleType(name)
        monkeypatch.setitem(sys.modules, name, module)
        source = "\n".join([request.param, HEAD, *map(dedent, parts)])
        exec(compile(source, name, "exec", dont_inherit=True), vars(module))
        return module

    return load


def encoded(value):
    return encode_value(Codec(2**20), value)


def sent(value):
    return decode_value(Codec(2**20), encoded(value))


@pytest.mark.parametrize(
    "annotation",
    [
        "Item",
        "'Item | None'",
        "dict[str, list['Item']]",
        "Annotated[Item, [], 'any prose']",
        "NewType('Id', Item)",
        "TypeVar('Bound', bound=Item)",
        "TypedDict('Row', {'item': Item})",
        "'Missing | list[Item]'",
        "'Annotated[Item, Missing()]'",
        "'Missing[Item]'",
    ],
)
def test_a_class_travels_wherever_it_stands(load, annotation):
    shop = load(ITEM, SHOP.format(annotation))
    assert sent(shop.Item(2)) == shop.Item(2)


@pytest.mark.parametrize(
    "member",
    [
        "@call\ndef get(self) -> Item: ...",
        "@stream\nasync def get(self) -> AsyncIterator[Item]: yield",
        "@feed\ndef items(self) -> list[Item]: ...",
        "@task\nasync def work(self, run: TaskRun, *items: Item) -> None: ...",
        "items = Log(Item)",
    ],
)
def test_each_kind_of_member_counts_also_in_a_mixin(load, member):
    body = member.replace("\n", "\n    ")
    base = "GenServer" if "stream" in member else "DurableEntity[int]"
    shop = load(ITEM, f"class Mixin:\n    {body}", f"class Shop(Mixin, {base}): ...")
    assert sent(shop.Item()) == shop.Item()


@pytest.mark.parametrize(
    "annotation", ["type[Item]", "Callable[[], Item]", "'absent.Literal[\"Item\"]'"]
)
def test_a_class_without_instances_in_the_message_cannot_be_decoded(load, annotation):
    load(ITEM, SHOP.format(annotation))
    assert registration.registered_class("Item") is None


def test_a_missing_name_is_looked_up_again_only_if_there_are_new_names(load):
    shop = load("tries = []", SHOP.format("'tries.append(1) or Later'"))
    for _ in range(3):
        assert registration.registered_class("Later") is None
    assert shop.tries == [1]


def test_new_metadata_in_a_closure_keeps_the_compiled_codecs(load):
    closure = (
        "def make():\n  def put(n: list[Annotated[int, object()]]): ...\n  return put"
    )
    make = load(closure).make
    registration.register_annotations(make())
    compiled = registration.derived
    registration.register_annotations(make())
    assert registration.derived is compiled


def test_a_handler_of_one_instance_counts(load):
    shop = load(ITEM, "@GenServer().on_cast('put')\ndef put(item: Item) -> None: ...")
    assert sent(shop.Item()) == shop.Item()


def test_fields_generics_and_nested_classes_count(load):
    shop = load(
        ITEM,
        """
        class Size(Enum):
            BIG = 1
        class Box(BaseModel, Generic[T]):
            content: T
            size: Literal[Size.BIG] = Size.BIG
        class Shop(GenServer):
            @dataclass
            class Tree:
                box: Box[Item]
                more: list["Shop.Tree"]
            @call
            def put(self, tree: Tree) -> None: ...
        """,
    )
    leaf = shop.Shop.Tree(shop.Box[shop.Item](content=shop.Item()), [])
    for value in (shop.Shop.Tree(leaf.box, [leaf]), shop.Box(content=1)):
        assert sent(value) == value


def test_the_bytes_are_those_of_the_registered_class(load):
    shop = load(
        ITEM, "class Order(BaseModel):\n    items: list[Item]", SHOP.format("Order")
    )
    order = shop.Order(items=[shop.Item()])
    before = encoded(order)
    register(shop.Order)
    register(shop.Item)
    assert encoded(order) == before


def test_a_receiver_needs_no_instance_first(load, monkeypatch):
    data = encoded(load(ITEM, SHOP.format("Item")).Item(3))
    monkeypatch.setattr(registration, "_annotated", AnnotatedClasses())
    shop = load(ITEM, SHOP.format("Item"), name="moved")
    assert decode_value(Codec(2**20), data) == shop.Item(3)


def test_a_class_that_is_defined_after_the_first_message_travels(load):
    shop = load(SHOP.format("'Item'"))
    assert registration.registered_class("Item") is None
    load(ITEM)
    assert sent(shop.Item()) == shop.Item()


def test_a_reloaded_class_takes_the_name(load):
    old = load(ITEM, SHOP.format("Item")).Item()
    assert sent(old) == old
    shop = load(ITEM, SHOP.format("Item"))
    assert sent(old) == sent(shop.Item()) == shop.Item()


def test_other_classes_still_need_register(load):
    shop = load(
        ITEM,
        """
        @dataclass
        class Child(Item): ...
        @dataclass
        class State: ...
        @dataclass
        class Mapped:
            _sa_class_manager = None
        class Shop(DurableEntity[State]):
            @call
            def put(self, a: Item, b: Any, c: Mapped) -> None: ...
        """,
    )
    for cls in (shop.Child, shop.State, shop.Mapped):
        with pytest.raises(EncodeError, match=r"register\(\) it on both nodes"):
            encoded(cls())


def test_two_classes_of_one_name_do_not_travel_until_one_is_renamed(load):
    one = load(ITEM, SHOP.format("Item"), name="one")
    data = encoded(one.Item())
    two = load(ITEM, SHOP.format("Item"), name="two")
    text = (
        "one.Item and two.Item have the same name; "
        "rename one, or decorate it with @register(name=…)"
    )
    for cls in (one.Item, two.Item):
        with pytest.raises(EncodeError) as caught:
            encoded(cls())
        assert text in str(caught.value)
    assert text in decode_value(Codec(2**20), data).reason
    register(name="Other")(two.Item)
    assert sent([one.Item(), two.Item()]) == [one.Item(), two.Item()]


def test_register_wins_the_name(load):
    one = load(ITEM, SHOP.format("Item"), name="one")
    assert sent(one.Item()) == one.Item()
    two = load(ITEM, "register(Item)", name="two")
    assert sent(two.Item()) == two.Item()
    with pytest.raises(EncodeError, match=r"two\.Item and one\.Item have the same"):
        encoded(one.Item())


def test_a_file_that_is_loaded_twice_gets_its_own_remedy(load):
    for name in ("script", "twin"):
        shop = load("__file__ = 'shop.py'", ITEM, SHOP.format("Item"), name=name)
    with pytest.raises(EncodeError, match="loaded twice, so decorate the class"):
        encoded(shop.Item())


def test_members_of_plain_enums_stay_plain(load):
    shop = load(
        "Word, Number = StrEnum('Word', 'A'), IntEnum('Number', 'A')",
        SHOP.format("Word | Number"),
    )
    assert encoded([shop.Word.A, shop.Number.A]) == encoded(["a", 1])


def test_an_attribute_of_a_rejection_stays_text(load):
    shop = load(
        ITEM, "@register\n@dataclass\nclass Box:\n    item: Item", SHOP.format("Box")
    )
    codec, error = Codec(2**20), Rejected("no")
    error.item, error.box = shop.Item(), shop.Box(shop.Item())
    assert sent(error.box) == error.box
    first, second, *_ = fault_forms(error, codec.encode)
    with pytest.raises(EncodeError):
        codec.encode([m.FAULT, 0, *first])
    assert second[2] == {"item": "Item(n=1)", "box": "Box(item=Item(n=1))"}


def test_only_a_registered_class_leaves_out_a_field_that_it_sets_itself(load):
    shop = load(
        ITEM,
        "@dataclass\nclass Box:\n    item: Item = field(init=False, default=None)",
        SHOP.format("Box"),
    )
    box = shop.Box()
    box.item = shop.Item()
    assert sent(box).item == shop.Item()
    register(shop.Box)
    assert sent(box).item is None


def test_a_function_that_is_made_again_keeps_the_compiled_codecs():
    @dataclass
    class Local:
        n: int

    def declare():
        def function(value): ...

        function.__annotations__ = {"value": list[Local]}
        registration.register_annotations(function)

    declare()
    assert sent(Local(1)) == Local(1)
    cache = registration.derived
    declare()
    assert registration.derived is cache
