"""Common mistakes, and the error messages that explain them."""

from __future__ import annotations

import asyncio  # noqa: TID251 - to test the error under asyncio
import re
import sys

import pytest
import trio

from clusterkit import GenServer, call, cast, create_cluster, stream
from clusterkit.errors import (
    ConfigError,
    EncodeError,
    NoSuchActor,
    NoSuchHandler,
    RemoteFault,
)
from tests.unit.nodes import alone, pair, statistics_of, virtual


class Counter(GenServer):
    @call
    async def add(self, n):
        return n

    @call
    async def take(self, n):
        return n

    @cast
    async def put(self, n): ...

    @stream
    async def read(self, out, n): ...

    @call
    async def hasty(self):
        self.late = self.plain()
        return self.late

    async def terminate(self, reason):
        self.late.close()

    async def plain(self):
        return None


class Early(GenServer):
    def __init__(self):
        self.home = self.node


class Named(GenServer):
    def __init__(self):
        self.name = "mine"


@virtual
async def test_a_method_without_a_decorator():
    async with alone(actors={"counter": Counter}) as node:
        ref = node.ref(Counter, "counter")
        for use, mark in (
            (ref.call, "@call"),
            (ref.cast, "@cast"),
            (ref.cast_nowait, "@cast"),
        ):
            with pytest.raises(TypeError, match=f"Counter.plain is not marked {mark}"):
                use(Counter.plain)


@virtual
async def test_a_handler_with_another_decorator():
    async with alone(actors={"counter": Counter}) as node:
        ref = node.ref(Counter, "counter")
        for use, handler, text in (
            (ref.cast, Counter.add, "call, not a cast; write ref.call(Counter.add, …)"),
            (ref.cast_nowait, Counter.add, "call, not a cast; write ref.call("),
            (ref.stream, Counter.add, "call, not a stream; write ref.call("),
            (ref.call, Counter.put, "cast, not a call; write ref.cast(Counter.put, …)"),
            (ref.call, Counter.read, "stream, not a call; write ref.stream("),
        ):
            name = f"Counter.{handler.event}"
            with pytest.raises(TypeError, match=re.escape(f"{name} is a {text}")):
                use(handler, 1)


@virtual
async def test_the_method_of_an_instance_in_place_of_a_handler():
    async with alone(actors={"counter": Counter}) as node:
        ref = node.ref(Counter, "counter")
        with pytest.raises(TypeError, match=r"write ref\.call\(Counter\.add, …\)"):
            ref.call(Counter().add, 1)
        with pytest.raises(TypeError, match=r"write ref\.cast\(Counter\.put, …\)"):
            ref.call(Counter().put, 1)
        coroutine = Counter().add(1)
        with pytest.raises(TypeError, match=r"write ref\.call\(Counter\.add, …\)"):
            ref.call(coroutine)
        coroutine.close()


@virtual
async def test_a_reference_lists_no_handlers_among_its_attributes():
    async with pair(actors={"counter": Counter}) as (a, _):
        ref = a.ref(Counter, "counter", at="b")
        assert not {"add", "put", "take"}.intersection(dir(ref))
        with pytest.raises(AttributeError, match="has no attribute 'add'"):
            ref.add(1)


@virtual
async def test_a_result_that_was_not_awaited():
    async with pair(actors={"counter": Counter}) as (a, _):
        text = "Counter.plain(…) was not awaited; write await before it"
        with pytest.raises(RemoteFault, match=re.escape(f"the result: {text}")):
            await a.call("counter@b", "hasty")
        late = Counter().plain()
        with pytest.raises(EncodeError, match=re.escape(f"args[0]: {text}")):
            await a.call("counter@b", "add", late)
        late.close()


@virtual
async def test_a_name_in_place_of_a_handler():
    async with alone(actors={"counter": Counter}) as node:
        with pytest.raises(TypeError, match=r"to use names, call node\.call"):
            node.ref(Counter, "counter").call("add", 1)


@virtual
async def test_a_reference_in_place_of_a_name():
    async with alone(actors={"counter": Counter}) as node:
        with pytest.raises(ConfigError, match="on a reference, use its own `call`"):
            await node.call(node.ref(Counter, "counter"), "add", 1)


@pytest.mark.parametrize(
    ("target", "text"),
    [
        ("counter@127.0.0.1:7023", "counter@NAME@127.0.0.1:7023"),
        ("counter@[::1]:7023", r"counter@NAME@\[::1\]:7023"),
        ("@b", "is not an actor"),
        ("counter@", "is not an actor"),
    ],
)
@virtual
async def test_a_target_without_the_name_of_its_node(target, text):
    async with alone() as node:
        with pytest.raises(ConfigError, match=text):
            await node.call(target, "add", 1)


@pytest.mark.parametrize("name", ["a b", "counter@bar", "", 5])
@virtual
async def test_a_reference_to_an_invalid_name(name):
    async with alone() as node:
        with pytest.raises(ConfigError, match=r"actor name .* is not valid"):
            node.ref(Counter, name)


@virtual
async def test_meet_with_something_other_than_a_node():
    async with alone() as node:
        with pytest.raises(ConfigError, match="5 is not a node"):
            await node.meet(5)


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"seeds": "bar@h:1"}, r"seeds must be a list: \['bar@h:1'\]"),
        ({"config": {"call_timeout": 1.0}}, "config must be a clusterkit.Config"),
    ],
)
async def test_an_option_of_the_wrong_type(options, text):
    with pytest.raises(ConfigError, match=text):
        async with create_cluster("a", port=0, cookie="x", **options):
            pass


def test_create_cluster_under_asyncio():
    async def main():
        async with create_cluster("a", port=0, cookie="x"):
            pass

    with pytest.raises(RuntimeError, match=r"clusterkit runs on trio: trio\.run"):
        asyncio.run(main())


@virtual
async def test_the_use_of_node_in_the_constructor():
    async with alone() as node:
        with pytest.raises(AttributeError, match="not in __init__ yet; use it in init"):
            await node.start("x", Early)


@virtual
async def test_setting_an_attribute_of_genserver():
    async with alone() as node:
        with pytest.raises(AttributeError, match=r"Named\.name is the actor's own"):
            await node.start("x", Named)


@virtual
async def test_an_unknown_handler_lists_those_that_exist():
    async with pair(actors={"counter": Counter}) as (a, _):
        with pytest.raises(NoSuchHandler) as caught:
            await a.call("counter@b", "ad", 1)
    assert str(caught.value) == (
        "counter@b ad: Counter has no @call handler 'ad'; did you mean add? "
        "It has: add, take, hasty"
    )


@virtual
async def test_the_list_of_handlers_is_bounded():
    async with alone() as node:
        many = GenServer()
        for number in range(1000):

            @many.on_call(f"handler-{number}")
            async def handler():
                pass

        await node.start("x", many)
        with pytest.raises(NoSuchHandler) as caught:
            await node.call("x", "h" * 100_000)
    assert len(str(caught.value.args[0])) < 1_000
    assert str(caught.value).endswith(", …")


@virtual
async def test_a_call_to_a_private_name():
    async with alone(actors={"counter": Counter}) as node:
        for event in ("_add", "__init__", "init"):
            with pytest.raises(NoSuchHandler, match="cannot be reached from outside"):
                await node.call("counter", event)


class Quitter(GenServer):
    @call
    async def quit(self):
        sys.exit(3)


@virtual
async def test_a_handler_that_ends_the_process_is_logged(caplog):
    with pytest.raises(SystemExit) as caught:
        async with alone(actors={"quitter": Quitter}) as node:
            await node.call("quitter", "quit")
    assert caught.value.code == 3
    assert (
        "node_ended_by_handler actor=quitter handler=quit error='SystemExit: 3'"
        in caplog.messages
    )


@virtual
async def test_a_handler_that_is_called_without_a_reference():
    async with alone(actors={"counter": Counter}) as node:
        ref = node.ref(Counter, "counter")
        for use in (lambda: Counter.add(1), lambda: Counter.add(ref, 1)):
            with pytest.raises(TypeError, match=r"write ref\.call\(Counter\.add, …\)"):
                use()


@virtual
async def test_a_call_to_a_method_that_is_not_marked():
    async with pair(actors={"counter": Counter}) as (a, _):
        with pytest.raises(NoSuchHandler, match=r"Counter\.plain is not marked @call"):
            await a.call("counter@b", "plain")


def test_on_call_without_the_name_of_the_event():
    with pytest.raises(ConfigError, match=r"as in on_call\('hello'\)"):

        @GenServer().on_call
        async def hello(): ...


@virtual
async def test_an_actor_that_is_not_there():
    async with pair(actors={"counter": Counter}) as (a, b):
        with pytest.raises(NoSuchActor, match="if it runs on another node, name that"):
            await a.call("counter", "add", 1)
        await b.stop("counter")
        for node, target in ((a, "counter@b"), (b, "counter")):
            with pytest.raises(
                NoSuchActor, match=r"any more: it has stopped, or crash"
            ):
                await node.call(target, "add", 1)


@virtual
async def test_an_actor_that_the_shutdown_has_stopped_is_not_blamed_for_crashes():
    errors = []

    class First(GenServer):
        async def terminate(self, reason):
            try:
                await self.node.call("counter", "add", 1)
            except NoSuchActor as error:
                errors.append(str(error))

    async with pair(actors={"first": First, "counter": Counter}):
        pass
    assert errors[0].endswith("any more: its node shuts down")


class Foreign(GenServer):
    restart = "temporary"

    @call
    async def nap(self):
        await asyncio.sleep(1)

    @call
    async def count(self):
        return self.node.call("counter", "add", 1) + 1


@pytest.mark.trio_only("the hints are for trio")
@pytest.mark.parametrize(
    ("event", "hint"),
    [("nap", "this needs asyncio, but Foreign runs on trio"), ("count", "an await is")],
)
@pytest.mark.filterwarnings("ignore:coroutine 'ClusterNode.call' was never awaited")
@virtual
async def test_a_crash_whose_own_text_does_not_name_the_cause(event, hint, caplog):
    async with alone() as node:
        await node.start("x", Foreign)
        with pytest.raises(RemoteFault, match=rf"\({hint}"):
            await node.call("x", event)
    assert f"hint='{hint}" in caplog.text


@virtual
async def test_a_call_that_was_not_awaited_has_the_name_that_the_program_used():
    async with alone(actors={"counter": Counter}) as node:
        ref = node.ref(Counter, "counter")
        for coroutine, name in (
            (ref.call(Counter.add, 1), "ActorRef.call"),
            (node.ref(Counter, "absent").cast(Counter.put, 1), "ActorRef.cast"),
            (node.call("counter", "add", 1), "ClusterNode.call"),
            (node.ping("a"), "ClusterNode.ping"),
        ):
            assert coroutine.__qualname__ == name
            coroutine.close()


@virtual
async def test_a_timer_needs_a_number():
    async with alone() as node:
        await node.start("x", server := Counter())
        for seconds in ("1", None, -1):
            with pytest.raises(ConfigError, match="a delay in seconds"):
                server.send_after(seconds, "x")


@pytest.mark.parametrize(
    ("how", "reason"),
    [
        ("class", "more than 1 restarts in 5 s, its intensity"),
        ("temporary", "its restart is temporary"),
        ("instance", "it was started from an instance, not from its class"),
    ],
)
@virtual
async def test_an_actor_that_is_given_up_is_logged_with_the_reason(how, reason, caplog):
    class Brittle(GenServer):
        intensity = (1, 5.0)
        restart = "temporary" if how == "temporary" else "permanent"

        @cast
        async def fail(self):
            raise ValueError("bug")

    async with alone() as node:
        await node.start("x", Brittle() if how == "instance" else Brittle)
        while statistics_of(node, "x") is not None:
            await node.cast("x", "fail")
            await trio.sleep(0.01)
    line = f"actor_gave_up actor=x error='ValueError: bug' reason='{reason}'"
    assert line in caplog.messages
