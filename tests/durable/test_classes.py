"""What users write: the class statement, `entities=[…]` and `node.entity`."""

from __future__ import annotations

import asyncio  # noqa: TID251
import re
from abc import ABC
from dataclasses import dataclass, field
from functools import partial
from typing import Annotated, Any, Generic, TypeVar

import pydantic
import pytest

from clusterkit import (
    DurableEntity,
    Entity,
    GenServer,
    aio,
    blocking,
    call,
    cast,
    create_client,
    create_cluster,
    later,
    stream,
)
from clusterkit.actors.classes.class_keywords import kind_of, type_argument
from clusterkit.actors.stateful import state_codec
from clusterkit.entities.kind import checked_entities
from clusterkit.errors import ConfigError, RemoteFault
from tests.marks import few_seeds

T = TypeVar("T")
U = TypeVar("U")
LOCAL = {"port": 0, "cookie": "monster"}

both = pytest.mark.parametrize("base", [DurableEntity, aio.DurableEntity])


@dataclass
class Wallet:
    cents: int = 0


@dataclass
class Box(Generic[T]):
    items: list[T] = field(default_factory=list)


class Model(pydantic.BaseModel, Generic[T]):
    items: list[T] = []


class Echo(Entity, kind="echo"):
    def __init__(self, prefix=""):
        self.prefix = prefix

    @call
    def who(self):
        return self.prefix + self.name


class AioEcho(aio.Entity, Echo):
    pass


def refused(text):
    return pytest.raises(ConfigError, match=re.escape(text))


# The keyword `kind`


@both
def test_subclass_inherits_kind_and_version_unless_it_names_its_own(base):
    class First(base[Wallet], kind="first"): ...

    class Second(First, version=2): ...

    class Fake(Second): ...

    class Other(Second, kind="other", version=1): ...

    assert [(kind_of(c), state_codec(c).version) for c in (First, Fake, Other)] == [
        ("first", 1),
        ("first", 2),
        ("other", 1),
    ]


@pytest.mark.parametrize("kind", ["", "a/b", "_own", "a b", 5, None, b"cart"])
def test_invalid_kind_is_refused_by_the_class_statement(kind):
    with refused("kind"):

        class Cart(Entity, kind=kind): ...


@pytest.mark.parametrize("version", [0, -1, True, 1.0, "2", 10**30])
def test_invalid_version_is_refused(version):
    with refused("must be a whole number from 1"):

        class Cart(DurableEntity[Wallet], version=version): ...


def test_unknown_keyword_is_still_an_error():
    with pytest.raises(TypeError, match="keyword"):

        class Cart(Entity, kind="cart", knid="cart"): ...


class Names:
    def __init_subclass__(cls, kind=None, **others):
        super().__init_subclass__(**others)
        cls.got = kind


class Pops:
    def __init_subclass__(cls, **others):
        cls.got = others.pop("kind", None)
        super().__init_subclass__(**others)


class PassesOn:
    def __init_subclass__(cls, **others):
        super().__init_subclass__(**others)
        cls.got = others


class TakesAnother:
    def __init_subclass__(cls, colour):
        cls.got = colour


@pytest.mark.parametrize("base", [Entity, aio.Entity, aio.DurableEntity[Wallet]])
@pytest.mark.parametrize("mixin", [Names, Pops])
def test_mixin_that_takes_kind_gets_it(base, mixin):
    class Cart(base, mixin, kind="cart"): ...

    class Numbered(base, mixin, kind=5): ...

    assert (Cart.got, kind_of(Cart), Numbered.got) == ("cart", "cart", 5)
    assert checked_entities({"numbered": Numbered})


def test_mixins_that_take_no_kind_do_not_get_it():
    class Cart(Entity, PassesOn, ABC, Generic[T], kind="cart"): ...

    class Red(Entity, TakesAnother, kind="red", colour="red"): ...

    assert (Cart.got, kind_of(Cart), Red.got, kind_of(Red)) == (
        {},
        "cart",
        "red",
        "red",
    )


def test_plain_entity_may_use_every_name_of_a_durable_one():
    new = set(dir(DurableEntity)) - set(dir(Entity))
    public = {name for name in new if name[0] != "_"}
    assert public == {
        "state",
        "initial",
        "migrate",
        "delete",
        "committed",
        "message_id",
    }
    names = [*public, "kind", "version", "post", "idempotent"]
    cls = type("Old", (Entity,), {n: call(lambda self: 1) for n in names}, kind="old")
    assert (sorted(cls._clusterkit_handlers), kind_of(cls)) == (sorted(names), "old")


# The type of the state


@both
def test_type_of_the_state_is_found_through_generic_bases(base):
    class Listed(base[list[T] | None]): ...

    class Swapped(base[U], Generic[T, U]): ...

    class Boxed(Swapped[int, Box[T]]): ...

    class Modelled(base[Model[T]], Generic[T]): ...

    class Bare(base): ...

    def found(*bases):
        class Leaf(*bases): ...

        class Heir(Leaf): ...

        return type_argument(Heir, DurableEntity)

    assert found(base["Wallet"]) is Wallet
    assert found(base[Annotated[Wallet, "note"]]) == Annotated[Wallet, "note"]
    assert found(Listed["Wallet"]) == list[Wallet] | None
    assert found(Swapped[int, Wallet]) is Wallet
    assert found(Boxed[str]) == Box[str]
    assert found(Modelled[str]) is Model[str]
    assert found(Bare, base[Wallet]) is Wallet


class Early(DurableEntity["Late"], kind="early"): ...


@dataclass
class Late:
    n: int = 7


def test_state_may_be_defined_after_its_entity():
    assert checked_entities([Early]) == {"early": Early}
    assert Early().initial() == Late(7)


@both
def test_class_without_a_type_of_state_is_a_base_but_no_kind(base):
    class Bare(base, kind="a"): ...

    class Open(base[list[T]], kind="a"): ...

    class Unknown(base["Nowhere"], kind="a"): ...

    for cls in (Bare, Open):
        with refused("does not name the type of its state"):
            checked_entities([cls])
    with refused("name 'Nowhere' is not defined"):
        checked_entities([Unknown])


@both
def test_initial_state_is_none_or_made_without_arguments(base):
    class Always(base[Wallet]): ...

    class Maybe(base[Wallet | None]): ...

    assert (Always().initial(), Maybe().initial()) == (Wallet(), None)


# What is refused


async def waits(self) -> None: ...
async def yields(self):
    yield 1


@both
@pytest.mark.parametrize(
    ("name", "member", "remedy"),
    [
        ("slow", lambda: call(concurrent=True)(waits), "in a @task"),
        ("slow", lambda: cast(concurrent=True)(waits), "in a @task"),
        ("slow", lambda: call(cancellable=True)(waits), "time_limit="),
        ("rows", lambda: stream(yields), "to a @feed"),
        ("dump", lambda: lambda self: 1, "self.state"),
        ("load", lambda: lambda self, value: 1, "migrate(old, version)"),
        ("merge", lambda: lambda self, value: 1, "one state for each key"),
        ("state", Wallet, "initial()"),
        ("delete", lambda: call(waits), "rename it"),
        ("committed", lambda: False, "rename it"),
        ("message_id", lambda: "", "rename it"),
        ("initial", lambda: call(waits), "rename it"),
        ("initial", lambda: waits, "plain def"),
        ("migrate", lambda: staticmethod(waits), "plain def"),
        ("migrate", lambda: lambda self, old, version: old, "@staticmethod"),
    ],
)
def test_class_statement_names_the_right_tool(base, name, member, remedy):
    class Base(base[Wallet]): ...

    with refused(remedy):
        type("Own", (Base,), {name: member()})
    with refused(remedy):
        type("Inherited", (type("Mixin", (), {name: member()}), Base), {})


@both
def test_hook_or_handler_that_the_base_would_hide_is_refused(base):
    class Old(Entity):
        @call
        def delete(self): ...

    with refused("'delete'"):

        class New(base[Wallet], Old): ...


@both
async def test_state_and_save_outside_of_a_node_name_the_right_tool(base):
    class Account(base[Wallet]):
        def __init__(self, *, sets=False):
            if sets:
                self.state = Wallet()

    with pytest.raises(AttributeError, match=r"initial\(\)"):
        Account(sets=True)
    with refused("commits when the handler returns"):
        await Account().save()


@few_seeds
async def test_node_without_a_store_says_so_at_its_start(sim):
    for entities in ([Echo, Early], {"other": partial(Early)}):
        with refused("Early is a DurableEntity, which needs a store"):
            await sim.start("a", entities=entities)


# Lists of classes, and references


@pytest.mark.parametrize(
    ("entities", "text"),
    [
        (Echo, "must be a list of classes"),
        ("echo", "must be a list of classes"),
        (iter([Echo]), "must be a list of classes"),
        (["shop:Echo"], "subclass of clusterkit.Entity"),
        ([Echo()], "subclass of clusterkit.Entity"),
        ([GenServer], "subclass of clusterkit.Entity"),
        ([type("Cart", (Entity,), {})], 'class Cart(Entity, kind="cart")'),
        ([Echo, AioEcho], "Echo and AioEcho both have the kind 'echo'"),
        ([partial(Echo, 1, 2)], "cannot be created"),
    ],
)
def test_wrong_list_of_entities_is_refused(entities, text):
    with refused(text):
        checked_entities(entities)


@few_seeds
async def test_simulated_node_hosts_a_list_also_after_a_restart(sim):
    await sim.start("a", entities=(partial(AioEcho, "the "),))
    await sim.crash("a")
    node = await sim.restart("a")
    assert await node.entity(Echo, "a/b").call(Echo.who) == "the echo/a/b"


@few_seeds
async def test_wrong_reference_is_refused(sim):
    node = await sim.start("a")
    wrong: list[tuple[Any, Any, str]] = [
        (GenServer, "a", "subclass of clusterkit.Entity"),
        ("echo", "a", "subclass of clusterkit.Entity"),
        (Entity, "a", "has no kind"),
        (Echo, None, "must be a str, an int or a UUID, not None"),
        (Echo, True, "must be a str, an int or a UUID, not True"),
        (Echo, "", "key"),
    ]
    for cls, key, text in wrong:
        with refused(text):
            node.entity(cls, key)


async def test_entity_on_trio():
    async with (
        create_cluster("a", entities=[Echo], **LOCAL) as node,
        create_client("c", nodes=[node.address], cookie="monster") as client,
    ):
        for front in (node, client):
            assert await front.entity(Echo, "k").within(60).call(Echo.who) == "echo/k"


@pytest.mark.parametrize("cls", [Echo, partial(AioEcho)])
def test_entity_on_asyncio(cls):
    async def main():
        async with (
            aio.create_cluster("a", entities=[cls], **LOCAL) as node,
            aio.create_client("c", nodes=[node.address], cookie="monster") as client,
        ):
            refs = [front.entity(Echo, "k").within(60) for front in (node, client)]
            return [await ref.call(Echo.who) for ref in refs]

    assert asyncio.run(main()) == ["echo/k"] * 2


def test_entity_in_threads():
    with (
        blocking.create_cluster("a", entities=[AioEcho], **LOCAL) as node,
        blocking.create_client("c", nodes=[node.address], cookie="monster") as client,
    ):
        for front in (node, client):
            assert front.entity(Echo, "k").within(60).call(Echo.who) == "echo/k"


# The names of a durable entity, in a turn


@both
@few_seeds
async def test_names_of_a_durable_entity_reach_its_turn(sim, base):
    class Account(base[Wallet], kind="account"):
        def initial(self):
            return Wallet(len(self.key))

        @call
        async def add(self, cents):
            await self.committed()
            self.state = Wallet(self.state.cents + cents)
            return self.state.cents, self.message_id

        @call
        def close(self):
            self.delete()
            return self.state.cents

    node = await sim.start("a", entities=[Account], store="db")
    ann = node.entity(Account, "ann")
    (first, one), (second, other) = [await ann.call(Account.add, 1) for _ in range(2)]
    assert (first, second, await ann.call(Account.close)) == (4, 5, 3)
    assert one != other


@both
@pytest.mark.parametrize(
    ("event", "remedy"),
    [("saves", "post to self.ref"), ("waits", "a reminder"), ("replies", "a reminder")],
)
@few_seeds
async def test_turn_that_would_be_split_is_undone(sim, base, event, remedy):
    class Account(base[Wallet], kind="account"):
        @call
        async def saves(self):
            self.state.cents += 1
            await self.save()

        @call
        def waits(self):
            self.state.cents += 1
            return later()

        @call
        def replies(self):
            self.state.cents += 1
            self.caller.reply("early")

        @call
        def balance(self):
            return self.state.cents

    node = await sim.start("a", entities=[Account], store="db")
    with pytest.raises(RemoteFault, match=remedy):
        await node.call("account/ann", event)
    assert await node.call("account/ann", "balance") == 0
