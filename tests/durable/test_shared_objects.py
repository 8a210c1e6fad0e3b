"""A node names a mutable object that a state shares, and nothing else."""

from dataclasses import dataclass, field
from functools import partial

import pytest

from clusterkit import DurableEntity, call
from clusterkit.durable import dispatch
from clusterkit.durable.shared_objects import constants_of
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


class Unseen(Mailbox):
    def init(self):
        pass


async def real_box(sim):
    node = await sim.start("a", entities=[partial(Unseen, ["shared"])], store=STORE)
    node._runtime.copies = False
    return node.entity(Mailbox, "ann")


@pytest.mark.parametrize(
    ("message", "place"),
    [
        ([Mailbox.share, "constant"], "STARTER"),
        ([Mailbox.share, "nested"], "NESTED[<hidden>][<hidden>]"),
        ([Mailbox.share, "injected"], "self.injected"),
        ([Mailbox.twice], "state.folders"),
    ],
)
@once
async def test_a_real_node_warns_in_a_handlers_first_turn(sim, caplog, message, place):
    ann = await real_box(sim)
    for _ in range(5):
        await ann.call(Mailbox.add, "work")
    assert "state_shares_object" not in caplog.text
    await ann.call(*message)
    [line] = [text for text in caplog.messages if "state_shares_object" in text]
    assert f"{place}, so a change" in line


@once
async def test_a_real_node_searches_few_turns(sim, monkeypatch):
    ann, searches = await real_box(sim), []
    await ann.call(Mailbox.twice)
    monkeypatch.setattr(dispatch, "describe_shared", searches.append)
    monkeypatch.setattr(dispatch, "SAMPLE", 10)
    for _ in range(20):
        await ann.call(Mailbox.add, "work")
    assert len(searches) == len([1, 2, 4, 8, 10, 16, 20])


class Listening(Mailbox):
    def init(self):
        @self.on_call("clear")
        async def clear():
            self.state.folders.clear()


@once
async def test_handlers_of_instances_share_one_sample(sim, monkeypatch):
    node, searches = await sim.start("a", entities=[Listening], store=STORE), []
    node._runtime.copies = False
    monkeypatch.setattr(dispatch, "describe_shared", searches.append)
    for key in range(7):
        await node.call(f"mailbox/{key}", "clear")
    assert len(searches) == 2 * len([1, 2, 4])  # after `init`, and after the call


def test_a_large_table_neither_prolongs_the_search_nor_hides_other_constants():
    class Holder:
        table = [[] for _ in range(5000)]
        nested = [[[]]]

    found = constants_of(Holder, 1000)
    assert len(found) <= 1000
    assert id(Holder.nested[0][0]) in found


def test_a_constant_whose_attributes_raise_does_not_stop_the_search():
    class Lazy:
        __slots__ = ()

        def __getattr__(self, name):
            raise RuntimeError(name)

    class Holder:
        lazy = Lazy()

    assert id(Holder.lazy) in constants_of(Holder)
