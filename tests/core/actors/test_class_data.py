"""Mutable data in the body of an actor's class is refused, unless it is shared on purpose."""

import dataclasses
import threading
import typing
from collections import (
    ChainMap,
    Counter,
    OrderedDict,
    UserDict,
    UserList,
    defaultdict,
    deque,
)
from types import MappingProxyType, SimpleNamespace
from typing import Annotated, ClassVar, ClassVar as Shared, Final, Literal, NamedTuple

import attrs
import pydantic
import pytest

import clusterkit
from clusterkit import GenServer, aio, call
from clusterkit.errors import ConfigError
from clusterkit.testing import simulated


@dataclasses.dataclass
class Line:
    count: int = 0


@dataclasses.dataclass(frozen=True)
class Sealed:
    content: object = ()


@dataclasses.dataclass(eq=False)
class Mailer:
    sent: list[str]


@dataclasses.dataclass
class Setting:
    name: str

    def __get__(self, instance, owner):
        return []


@attrs.define
class Point:
    x: int = 0


@attrs.frozen
class Fixed:
    content: object = 0


class Model(pydantic.BaseModel):
    count: int = 0


class FrozenModel(pydantic.BaseModel, frozen=True):
    content: object = 0


class Pair(NamedTuple):
    content: object


class FinalGrade:
    pass


def room(value, annotation=None, base=GenServer):
    annotations = {} if annotation is None else {"players": annotation}
    body = {"players": value, "__annotations__": annotations, "__module__": __name__}
    return type("Room", (base,), body)


def name_of(value):
    return type(value).__name__


@pytest.mark.parametrize(
    "base",
    [
        *(
            GenServer,
            clusterkit.Supervisor,
            clusterkit.Entity,
            clusterkit.DurableEntity,
        ),
        *(aio.GenServer, aio.Entity, aio.DurableEntity),
    ],
)
def test_each_kind_of_actor_is_refused_with_the_remedy(base):
    with pytest.raises(ConfigError, match=r"list Room\.players; .*__init__.*ClassVar"):
        room([], base=base)


@pytest.mark.parametrize(
    "value",
    [
        *({}, set(), deque(), bytearray(), Counter(), OrderedDict(), defaultdict(list)),
        *(Line(), Point(), Model(), (1, ([],)), Pair({}), Sealed([]), Fixed((Line(),))),
        FrozenModel(content=[]),
    ],
    ids=name_of,
)
def test_mutable_data_is_refused_also_within_what_cannot_change(value):
    with pytest.raises(ConfigError, match="would share"):
        room(value)


@pytest.mark.parametrize(
    "value",
    [
        *((1, "a"), frozenset({1}), Sealed(), Fixed(), FrozenModel(), Line, Model),
        *(MappingProxyType({"a": 1}), threading.Lock(), Mailer([]), Setting("a")),
        *(dataclasses.field(default_factory=list), attrs.field(), attrs.Factory(list)),
    ],
    ids=name_of,
)
def test_constants_services_and_declarations_are_no_data(value):
    room(value)


@pytest.mark.parametrize(
    "annotation",
    [
        *(ClassVar, Final, ClassVar[list[int]], Final[list[int]]),
        *(Annotated[ClassVar[list[int]], 1], typing.ForwardRef("ClassVar[Later]")),
        *("ClassVar", "t.ClassVar[list[Later]]", "'Final[list]'", "Shared[list[int]]"),
        *("Annotated[Final, 1]", "typing.Annotated[ClassVar[list], 'a']", Shared),
    ],
    ids=str,
)
def test_an_annotation_shares_it(annotation):
    room([], annotation)


@pytest.mark.parametrize(
    "annotation",
    [
        *(list[FinalGrade], list[Literal["Final"]], Annotated[list, "a ClassVar"]),
        *("list[FinalGrade]", "list[Final]", "Final.Grades", "FinalGrade", "no type"),
        *("Annotated[list, 'Final']", "list[Literal['ClassVar']]", "Annotated"),
    ],
    ids=str,
)
def test_a_word_within_an_annotation_does_not(annotation):
    with pytest.raises(ConfigError, match="would share"):
        room([], annotation)


def test_the_list_of_a_mixin_is_refused_until_it_is_replaced_or_annotated():
    class Checked:
        rights = []

    for bases in (Checked, GenServer), (GenServer, Checked):
        with pytest.raises(ConfigError, match=r"Checked\.rights; .*`rights: ClassVar`"):
            type("Room", bases, {})

    class Replaced(Checked, GenServer):
        rights = ("staff",)

    class Marked(Checked, GenServer):
        rights: ClassVar

    for base in Replaced, Marked:
        type("Room", (base,), {})


@simulated(seeds=[0])
async def test_tables_and_class_variables_are_shared_and_a_subclass_may_replace_one(
    sim,
):
    class Quiz(clusterkit.Entity, kind="quiz"):
        BONUS = [1]
        points: ClassVar = {"right": 3}
        visitors: ClassVar[list[str]] = []

        @call
        def answer(self):
            self.visitors.append(self.key)
            return self.points["right"] + self.BONUS[0]

    class Hard(Quiz, kind="hard"):
        points = {"right": 9}

    node = await sim.start("a", entities=[Quiz, Hard])
    assert await node.entity(Quiz, "ann").call(Quiz.answer) == 4
    assert await node.entity(Hard, "bob").call(Quiz.answer) == 10
    assert Quiz.visitors == ["ann", "bob"]


@pytest.mark.parametrize("wrapper", [UserDict, UserList, ChainMap, SimpleNamespace])
def test_a_wrapper_of_a_dict_or_list_is_refused(wrapper):
    with pytest.raises(ConfigError, match=f"would share the {wrapper.__name__}"):
        room(wrapper())
