"""A simulation names a mutable object that a state shares, and nothing else."""

from dataclasses import dataclass, field
from functools import partial

import pytest

from clusterkit import DurableEntity, call
from clusterkit.entities.durable.shared_objects import constants_of
from clusterkit.errors import RemoteFault

from .diaries import STORE, once


@dataclass(frozen=True)
class Plan:
    names: tuple[str, ...] = ("free",)


@dataclass
class Box:
    folders: list[str] = field(default_factory=list)
    others: dict[str, list[str]] = field(default_factory=dict)
    plans: list[Plan] = field(default_factory=list)


STARTER = ["inbox"]
NESTED = {"de": {"first": ["Eingang"]}}
EMPTY = []
FREE = Plan()
FIRST = Box(STARTER, {"again": STARTER})
SEEN = []


class Mailbox(DurableEntity[Box], kind="mailbox"):
    DEFAULT = ["drafts"]

    def __init__(self, injected=None):
        self.injected = injected

    def init(self):
        SEEN.append(self.state)

    @call
    def share(self, how, default=["sent"]):  # noqa: B006 - the mistake
        self.state.folders = {
            "constant": STARTER,
            "equal": EMPTY,
            "nested": NESTED["de"]["first"],
            "class": self.DEFAULT,
            "default": default,
            "injected": self.injected,
        }[how]

    @call
    def twice(self):
        self.state.others["a"] = self.state.folders

    @call
    def take(self, folders):
        self.state.others["old"], self.state.folders = self.state.folders, folders
        self.state.plans += [FREE, FREE]
        SEEN.append(folders)
        return folders

    @call
    def add(self, name):
        self.state.folders.append(name)
        return self.state.folders


async def boxes(sim, cls=Mailbox, hosted=None):
    node = await sim.start("a", entities=[hosted or cls], store=STORE)
    return node.entity(cls, "ann"), node.entity(cls, "bob")


@pytest.mark.long_cases
@pytest.mark.parametrize(
    ("how", "place"),
    [
        ("constant", "STARTER"),
        ("equal", "EMPTY"),
        ("nested", "NESTED['de']['first']"),
        ("class", "Mailbox.DEFAULT"),
        ("default", "a default of Mailbox.share"),
    ],
)
@once
async def test_a_constant_in_the_state_is_named_and_its_turn_undone(sim, how, place):
    ann, _ = await boxes(sim)
    with pytest.raises(RemoteFault, match=r"state\.folders is the same list") as raised:
        await ann.call(Mailbox.share, how)
    assert place in str(raised.value)
    assert await ann.call(Mailbox.add, "work") == ["work"]
    assert (STARTER, EMPTY) == (["inbox"], [])


@once
async def test_one_object_at_two_places_is_named(sim):
    ann, _ = await boxes(sim)
    with pytest.raises(
        RemoteFault, match=r"others\['a'\] is the same list as state\.fo"
    ):
        await ann.call(Mailbox.twice)


@once
async def test_an_object_of_two_keys_is_named(sim):
    ann, bob = await boxes(sim, hosted=partial(Mailbox, ["shared"]))
    await ann.call(Mailbox.share, "injected")
    await ann.call(Mailbox.add, "work")
    with pytest.raises(RemoteFault, match=r"as state\.folders of mailbox/ann"):
        await bob.call(Mailbox.share, "injected")


@once
async def test_arguments_results_moves_and_immutable_values_are_no_sharing(sim):
    for box in await boxes(sim) * 2:
        assert await box.call(Mailbox.take, STARTER) == ["inbox"]
        assert await box.call(Mailbox.add, "work") == ["inbox", "work"]


@once
async def test_what_initial_returns_is_copied(sim):
    class Prepared(Mailbox):
        def initial(self):
            return FIRST

    for box in await boxes(sim, Prepared):
        assert await box.call(Mailbox.add, "work") == ["inbox", "work"]


@once
async def test_init_is_checked_as_any_turn(sim):
    class Eager(Mailbox):
        def init(self):
            self.state.folders = STARTER

    ann, _ = await boxes(sim, Eager)
    with pytest.raises(RemoteFault, match="STARTER"):
        await ann.call(Mailbox.add, "work", timeout=2)


def test_a_constant_whose_attributes_raise_does_not_stop_the_search():
    class Lazy:
        __slots__ = ()

        def __getattr__(self, name):
            raise RuntimeError(name)

    class Holder:
        lazy = Lazy()

    assert id(Holder.lazy) in constants_of(Holder)
