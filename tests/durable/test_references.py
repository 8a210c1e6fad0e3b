"""`idempotent` and `post` on references, and what these refuse."""

from __future__ import annotations

import enum

import pytest
import trio

from clusterkit import DurableEntity, Entity, GenServer, call, cast
from clusterkit.errors import (
    BadArguments,
    ConfigError,
    EncodeError,
    KeyReused,
    RemoteFault,
)
from clusterkit.runtime.faults import from_fault
from clusterkit.testing import simulated
from clusterkit.wire.durable_call import CallHeader, may_be_post_or_repeat, unwrap
from tests.promises import Promise

from .tills import STORE, Money, PlainTill, Seen, Till, cluster, script

once = simulated(seeds=[0])


class Keys(enum.StrEnum):
    ONE = "one"


@once
async def test_a_reference_with_a_key_can_be_used_again(sim):
    web, a = await cluster(sim, "a")
    keyed = web.entity(Till, "k").idempotent(Keys.ONE)
    assert [await keyed.within(1).call(Till.add, 5) for _ in "12"] == [5, 5]
    assert await a.entity(Till, "k").idempotent("one").call(Till.add, 5) == 5
    with pytest.raises(KeyReused):
        await keyed.call(Till.add, 6)
    with pytest.raises(EncodeError, match="send the reference and the key"):
        await web.entity(Till, "k").call(Till.pay, keyed, [1])
    assert await web.entity(Till, "k").idempotent("鍵" * 170).call(Till.add, 1) == 6


@once
async def test_wrong_uses_raise_before_anything_is_sent(sim):
    a = await sim.start("a", entities=[Till], store=STORE, middleware=[seen := Seen()])
    till = a.entity(Till, "k")
    for key, why in [
        ("x" * 1_000_000, "512 bytes, not 1,000,000"),
        ("鍵" * 171, "512 bytes, not 513"),
        ("", "empty"),
        (1.5, "a str, an int or a UUID, not float"),
        (None, "a str, an int or a UUID, not NoneType"),
        (b"x", "a str, an int or a UUID, not bytes"),
        ("\ud800", "Unicode"),
        ("a\0", "NUL"),
    ]:
        with pytest.raises(ConfigError, match=why):
            till.idempotent(key)
    with pytest.raises(ConfigError, match="for one call"):
        a.proxy(Till, till.idempotent("x"))
    named = a.ref(GenServer, "named")
    for use, why in [
        (lambda: till.cast(Till.tip, 1), r"can be lost; write ref.post\(Till.tip"),
        (lambda: till.cast_nowait(Till.tip, 1), r"ref.post\(Till.tip"),
        (lambda: a.proxy(Till, till).tip(1), r"ref.post\(Till.tip"),
        (lambda: till.idempotent("x").call(Till.tip, 1), r"ref.post\(Till.tip"),
        (lambda: till.idempotent("x").call(PlainTill.add, 1), "not PlainTill.add;"),
        (lambda: till.post(PlainTill.add, 1), "not PlainTill.add;"),
        (lambda: till.post("add", 1), "needs a @call or @cast"),
        (lambda: named.post(Till.add, 1), "an actor with a name"),
        (lambda: named.idempotent("x"), "an actor with a name"),
    ]:
        with pytest.raises(TypeError, match=why):
            use()
    assert seen.messages == []


@once
async def test_an_inherited_handler_takes_keys_and_posts(sim):
    class Counting(GenServer):
        @call
        def count(self) -> int:
            self.state.cents += 1
            return self.state.cents

    class Counter(Counting, DurableEntity[Money], kind="counter"):
        pass

    a = await sim.start("a", entities=[Counter], store=STORE)
    counter = a.entity(Counter, "k")
    await counter.post(Counter.count)
    await trio.sleep(1)
    assert await counter.idempotent("x").call(Counter.count) == 2
    assert await counter.idempotent("y").call(Counting.count) == 3


@once
async def test_an_inherited_cast_is_refused_only_for_the_durable_class(sim):
    class Tipping(GenServer):
        @cast
        def tip(self) -> None:
            self.state.cents += 1

        @call
        def total(self) -> int:
            return self.state.cents

    class Jar(Tipping, DurableEntity[Money], kind="jar"):
        pass

    class PlainJar(Tipping, Entity, kind="plain"):
        def __init__(self):
            self.state = Money()

    a = await sim.start("a", entities=[Jar, PlainJar], store=STORE)
    jar, plain = a.entity(Jar, "k"), a.entity(PlainJar, "k")
    for use in (jar.cast, jar.cast_nowait):
        for handler in (Jar.tip, Tipping.tip):
            with pytest.raises(TypeError, match=r"can be lost; write ref.post"):
                use(handler)
    await jar.post(Jar.tip)
    await jar.post(Tipping.tip)
    await plain.cast(PlainJar.tip)
    await plain.cast(Tipping.tip)
    await trio.sleep(1)
    assert (await jar.call(Jar.total), await plain.call(PlainJar.total)) == (2, 2)


@once
async def test_a_post_in_a_turn_is_checked_and_seen_by_middleware(sim):
    a = await sim.start("a", entities=[Till], store=STORE, middleware=[seen := Seen()])
    ann, bob = a.entity(Till, "ann"), a.entity(Till, "bob")
    await ann.call(Till.pay, bob, [5])
    assert seen.messages[0] == ("cast", "add", 5)
    with pytest.raises(
        RemoteFault, match=r"TypeError: the post does not fit Till\.add"
    ):
        await ann.call(Till.pay, bob, [5, 6])
    with pytest.raises(RemoteFault, match="leave out idempotent"):
        await ann.call(Till.pay, bob, [5], "key")
    await trio.sleep(1)
    assert await bob.call(Till.add, 0) == 5


@Promise("answer-means-committed")
@once
async def test_a_turn_that_does_not_await_its_post_commits_with_it(sim):
    class Hasty(Till):
        @call
        def give(self, cents: int) -> None:
            self.state.cents -= cents
            self.node.entity(Till, "bob").post(Till.add, cents).close()

    a = await sim.start("a", entities=[Hasty], store=STORE)
    await a.entity(Hasty, "ann").call(Hasty.give, 5)
    await trio.sleep(1)
    assert await a.call("till/bob", "add", 0) == 5


@once
async def test_a_turn_cannot_post_to_hosts_with_another_store(sim):
    class Safe(Till, kind="safe"):
        pass

    web, a = await cluster(sim, "a")
    await sim.start("b", seeds=[a.address], entities=[Safe], store="other.db")
    await sim.converged()
    await trio.sleep(2)
    safe = web.entity(Safe, "k")
    with pytest.raises(RemoteFault, match="b hosts 'safe' with another store than a"):
        await web.entity(Till, "k").call(Till.pay, safe, [5])
    await safe.post(Safe.add, 1)  # its own host stores a post from outside
    await trio.sleep(1)
    assert await safe.call(Safe.add, 0) == 1


@Promise("durable-call-once")
@once
async def test_each_run_of_a_node_is_another_caller(sim):
    web, a = await cluster(sim, "a", seeds=["a@a:7022"])
    heads = script(a)
    assert await web.entity(Till, "k").call(Till.add, 1) == 1
    web = await sim.restart("web")
    assert await web.entity(Till, "k").call(Till.add, 1) == 2
    assert heads[0].number == heads[-1].number


@pytest.mark.parametrize("mark", ["is_post", "is_repeat", "is_from_task"])
def test_posts_and_repeats_are_found_without_validation(mark):
    head = CallHeader("add", bytes(12), 2, 1, 5, **{mark: True})
    for fields in ([*head], [*head][:8], [*head, "later"]):
        assert may_be_post_or_repeat([7, fields]) == (head.is_post or head.is_repeat)
    assert not any(map(may_be_post_or_repeat, ([], [7], [[*head][:7]])))


@Promise("neighbouring-releases-cooperate")
def test_a_head_may_grow_but_must_be_valid():
    head = CallHeader("add", bytes(12), 2, 1, 5)
    assert unwrap([7, [*head, "later"]]) == (head, [7])
    assert unwrap([7, [*head][:8]]) == (head, [7])  # the rest is optional
    wrong = {
        "caller": b"",
        "low_water_mark": 3,
        "end": -1,
        "number": 2.0,
        "key": "",
        "event": 1,
    }
    heads = [[*head._replace(**{name: value})] for name, value in wrong.items()]
    for args in ([], [7], [[*head][:7]], *([fields] for fields in heads)):
        with pytest.raises(BadArguments):
            unwrap(args)


@pytest.mark.parametrize(
    ("code", "details"),
    [("answered", []), ("answered", ["answered", []]), ("wrong_time", ["noon"])],
)
def test_a_malformed_answer_is_a_fault(code, details):
    assert type(from_fault(code, details, {})) is RemoteFault
