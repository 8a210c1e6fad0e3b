"""A turn counts as a whole or not at all, and only a turn has the state."""

from __future__ import annotations

import asyncio  # noqa: TID251
import gc
import logging
import weakref

import pytest
import trio

from clusterkit import (
    GenServer,
    Middleware,
    Rejected,
    aio,
    call,
    later,
    register,
)
from clusterkit.actors.turn import current_turn
from clusterkit.errors import (
    BadArguments,
    ClusterError,
    DecodeError,
    NewerState,
    NoSuchHandler,
    RemoteFault,
)
from tests.promises import Promise

from .diaries import (
    STORE,
    Diary,
    Pages,
    activation,
    host,
    in_order,
    once,
    plain,
    row,
    stored,
)


async def diary(sim, cls=Diary, **options):
    """Return a reference to a diary with the note "0"."""
    ref = (await host(sim, cls, **options)).entity(cls, "k")
    await ref.call(Diary.note, "0")
    return ref


# Undoing


@Promise("failed-call-changes-nothing")
@once
async def test_a_rejection_undoes_its_turn_and_keeps_the_instance(sim):
    ref = await diary(sim)
    with pytest.raises(Rejected) as raised:
        await ref.call(Diary.refuse)
    assert raised.value.args == (["0", "refused"],)
    await sim.nodes["a"].cast("diary/k", "jot", "refused")
    assert await ref.call(Diary.note, "1") == stored(sim) == ["0", "1"]
    assert await ref.call(Diary.age) == 2


@once
async def test_a_rejection_leaves_its_frames_to_no_collector(sim):
    held = weakref.WeakSet()

    class Strict(Diary):
        @call
        def check(self):
            def local():
                pass

            held.add(local)
            raise Rejected("no")

    ref = await diary(sim, Strict)
    gc.disable()
    try:
        with pytest.raises(Rejected):
            await ref.call(Strict.check)
        assert not held
    finally:
        gc.enable()


@Promise("failed-call-changes-nothing")
@once
async def test_a_handler_that_always_raises_changes_nothing_and_blocks_nobody(sim):
    ref = await diary(sim)
    before = row(sim)
    *faults, notes = await in_order(
        *[ref.call(Diary.crash) for _ in range(30)], ref.call(Diary.read), apart=0
    )
    assert {(type(f), f.type, f.event) for f in faults} == {
        (RemoteFault, "ValueError", "crash")
    }
    assert (notes, row(sim)) == (["0"], before)
    assert await ref.call(Diary.age) == 0


class Clumsy(Diary):
    @call
    async def spoil(self, how):
        self.state.notes.append("spoilt")
        match how:
            case "state":
                self.state.notes.append(object())
            case "result":
                return {"lines": [1, object()]}
            case "large":
                return bytes(200_000)
            case "later":
                return later()
            case "reply":
                self.caller.reply("early")
            case "save":
                await self.save()
        return None

    @call(time_limit=1)
    async def dawdle(self):
        self.state.notes.append("spoilt")
        await trio.sleep(2)


@Promise("failed-call-changes-nothing")
@pytest.mark.parametrize(
    ("how", "text"),
    [
        ("state", r"state\.notes\[2\]"),
        ("result", r"\['lines'\]\[1\]"),
        ("large", "max_message"),
        ("later", r"cannot use later\(\)"),
        ("reply", r"caller\.reply\(\)"),
        ("save", r"cannot use save\(\)"),
    ],
)
@once
async def test_a_turn_that_cannot_be_committed_is_undone(sim, how, text):
    ref = await diary(sim, Clumsy, max_message=100_000)
    with pytest.raises(RemoteFault, match=text):
        await ref.call(Clumsy.spoil, how)
    assert await ref.call(Diary.note, "1") == stored(sim) == ["0", "1"]


@Promise("failed-call-changes-nothing")
@once
async def test_a_time_limit_undoes_its_turn(sim):
    ref = await diary(sim, Clumsy)
    with pytest.raises(RemoteFault, match="dawdle"):
        await ref.call(Clumsy.dawdle)
    assert await ref.call(Diary.read) == ["0"]


class Shy:
    """A value that can be encoded, and not decoded."""


def _refuse(_):
    raise ValueError("too shy")


register(Shy, name=f"tests.durable.Shy{id(Shy)}", encode=lambda _: 0, decode=_refuse)


@once
async def test_an_answer_that_a_local_caller_cannot_decode_is_an_error(sim):
    class Giver(Diary):
        @call
        def give(self):
            self.state.notes.append("given")
            return [Shy()]

    ref = await diary(sim, Giver)
    with pytest.raises(DecodeError, match="too shy"):
        await ref.call(Giver.give)
    assert await ref.call(Diary.read) == ["0", "given"]


# What is a turn


class Open(Diary):
    def init(self):
        self.state.notes.append("init")

    def handle_call(self, event, args, kwargs):
        self.state.notes.append(event)
        if event == "unknown":
            raise NoSuchHandler(event)
        self.send_after(0, args[0])

    def handle_cast(self, event, args, kwargs):
        self.state.notes.append(event)

    def handle_info(self, message):
        self.state.notes.append(message)
        if message == "bad":
            raise ValueError(message)


@Promise("answer-means-committed")
@once
async def test_init_and_the_methods_for_other_messages_are_turns(sim):
    node = await host(sim, Open)
    with pytest.raises(NoSuchHandler):
        await node.call("diary/k", "unknown")
    assert stored(sim) == ["init"]
    await node.call("diary/k", "call", "info")
    await trio.sleep(1)
    await node.cast("diary/k", "cast")
    await node.call("diary/k", "call", "bad")
    await trio.sleep(1)
    # The crash of a timer's handler has restarted the entity.
    assert stored(sim) == ["init", "call", "info", "cast", "call", "init"]


@Promise("failed-call-changes-nothing")
@once
async def test_an_init_that_raises_changes_nothing(sim):
    class Broken(Diary):
        def init(self):
            self.state.notes.append("init")
            raise ValueError("boom")

    with pytest.raises(RemoteFault, match="boom"):
        await (await host(sim, Broken)).entity(Broken, "k").call(Diary.read)
    assert row(sim) == (0, None)


@once
async def test_timers_do_not_keep_an_entity_that_is_idle(sim):
    class Ticking(Diary):
        idle = 5

        def init(self):
            self.send_after(0.3, "tick")

        def handle_info(self, message):
            self.init()

    await diary(sim, Ticking)
    sim.store(STORE).latency(1)
    await trio.sleep(20)
    assert activation(sim.nodes["a"]) is None


@once
async def test_checked_arguments_take_no_shortcut(sim):
    class Typed(Diary):
        @call
        def typed(self, text: str):
            self.state.notes.append(text)

    await diary(sim, Typed, check_arguments=True)
    await plain(sim.nodes["a"], "typed", "1")
    assert stored(sim) == ["0", "1"]
    with pytest.raises(BadArguments):
        await plain(sim.nodes["a"], "typed", 2)


@pytest.mark.parametrize(
    ("value", "error"),
    [
        (b'{"version":2,"state":{}}', NewerState),
        (b'{"version":1,"state":5}', RemoteFault),
    ],
)
@once
async def test_a_row_that_cannot_be_loaded_is_left_alone_and_logged_once(
    sim, caplog, value, error
):
    await diary(sim)
    await sim.stop("a")
    sim.store(STORE).execute(
        "update ck_state set value = :value where kind = 'diary'", value=value
    )
    node, before = await host(sim), row(sim)
    for _ in range(5):
        with pytest.raises(error):
            await plain(node, "note", "1")
    assert row(sim) == before
    assert len([r for r in caplog.records if r.levelno >= logging.ERROR]) == 1


# Deleting


class Erasing(Diary):
    @call
    def erase(self, then=None):
        self.delete()
        if then == "refuse":
            raise Rejected("no")
        self.state.notes += [then] if then else []
        return self.state.notes


@Promise("answer-means-committed")
@once
async def test_delete_joins_the_commit(sim):
    ref = await diary(sim, Erasing)
    with pytest.raises(Rejected):
        await ref.call(Erasing.erase, "refuse")
    assert await ref.call(Diary.read) == stored(sim) == ["0"]
    assert await ref.call(Erasing.erase, "new") == stored(sim) == ["new"]
    assert await ref.call(Erasing.erase) == await ref.call(Diary.read) == []
    assert stored(sim) is None
    assert await ref.call(Diary.note, "1") == stored(sim) == ["1"]


@Promise("answer-means-committed")
@pytest.mark.parametrize("erases_last", [True, False])
@once
async def test_the_last_turn_of_a_commit_decides_on_the_value(sim, erases_last):
    ref = await diary(sim, Erasing)
    sim.store(STORE).latency(1)
    pair = [ref.call(Diary.note, "2"), ref.call(Erasing.erase)]
    await in_order(
        ref.call(Diary.note, "1"),
        *(pair if erases_last else pair[::-1]),
        ref.call(Diary.read),
    )
    assert stored(sim) == (None if erases_last else ["2"])


# Who has the state


@Promise("answer-means-committed")
@once
async def test_the_tasks_of_a_handler_share_its_turn(sim):
    class Busy(Diary):
        @call
        async def spread(self, refuses):
            async def add():
                await trio.sleep(0.1)
                self.state.notes.append(self.message_id)

            async with trio.open_nursery() as nursery:
                nursery.start_soon(add)
                nursery.start_soon(add)
            if refuses:
                raise Rejected("no")
            return self.message_id

    ref = await diary(sim, Busy)
    with pytest.raises(Rejected):
        await ref.call(Busy.spread, True)
    first, second = [await ref.call(Busy.spread, False) for _ in range(2)]
    assert first != second
    assert stored(sim) == ["0", first, first, second, second]


class OnAsyncio(aio.DurableEntity[Pages], kind="diary"):
    async def add(self, text, pause=0):
        await asyncio.sleep(pause)
        self.state.notes.append(text)

    @call
    async def spread(self):
        await asyncio.gather(self.add("gather"))
        async with asyncio.TaskGroup() as group:
            group.create_task(self.add("group"))
        self.task = asyncio.create_task(self.add("late", 1))

    @call
    async def wait(self):
        with pytest.raises(RuntimeError, match="has outlived its turn of diary/k"):
            await self.task
        return self.state.notes


@pytest.mark.trio_only
@once
async def test_a_task_that_outlives_its_turn_has_no_part_in_the_next(sim):
    ref = (await host(sim, OnAsyncio)).entity(OnAsyncio, "k")
    await ref.call(OnAsyncio.spread)
    assert await ref.call(OnAsyncio.wait) == stored(sim) == ["gather", "group"]


@once
async def test_the_state_is_not_there_outside_of_turns(sim):
    instances, errors = [], []

    def look(entity):
        with pytest.raises((RuntimeError, AttributeError)) as raised:
            _ = entity.state
        errors.append(str(raised.value))

    class Curious(Diary):
        def __init__(self):
            super().__init__()
            instances.append(self)
            look(self)

        @call
        def peek(self):
            look(instances[0])

        def terminate(self, reason):
            look(self)

    await diary(sim, Curious)
    look(instances[0])
    await sim.nodes["a"].entity(Curious, "other").call(Curious.peek)
    await sim.stop("a")
    assert ["not in __init__" in text for text in errors] == [1, 0, 1, 0, 0, 0]
    assert "self.state of diary/k exists only in its turns" in errors[1]


@once
async def test_an_actor_that_a_turn_starts_has_no_turn(sim):
    class Child(GenServer):
        def init(self):
            assert current_turn.get() is None

    class Parent(Diary):
        @call
        async def beget(self):
            await self.node.start("child", Child)

    await (await diary(sim, Parent)).call(Parent.beget)


@pytest.mark.parametrize("refuses", [False, True])
@once
async def test_an_alias_of_the_state_fails_in_a_simulation(sim, refuses):
    class Aliasing(Diary):
        @call
        def remember(self):
            self.notes = self.state.notes
            if refuses:
                raise Rejected("no")

        @call
        def is_alias(self):
            return self.notes is self.state.notes

    ref = await diary(sim, Aliasing)
    if refuses:  # the next turn finds it
        await in_order(ref.call(Aliasing.remember))
    with pytest.raises(RemoteFault, match=r"self\.notes is the same list"):
        await ref.call(Aliasing.is_alias if refuses else Aliasing.remember)


# What others see of a turn


class Watching(Middleware):
    def __init__(self):
        self.seen = []

    def incoming(self, message):
        if message.args == ["forbidden"]:
            raise Rejected("guarded")
        try:
            yield
        except Exception as error:
            self.seen.append((message.event, [*message.args], type(error).__name__))
        else:
            self.seen.append((message.event, [*message.args], message.is_known))


@once
async def test_middleware_sees_the_handler_and_why_its_turn_is_undone(sim):
    watching = Watching()
    ref = await diary(sim, Clumsy, middleware=[watching])
    for work in ref.call(Diary.note, "forbidden"), ref.call(Clumsy.spoil, "state"):
        with pytest.raises(ClusterError):
            await work
    assert watching.seen == [("note", ["0"], True), ("spoil", ["state"], "EncodeError")]
    assert stored(sim) == ["0"]


@once
async def test_logs_and_errors_name_the_handler(sim, caplog):
    class Stuck(Diary):
        @call
        async def hang(self):
            await trio.sleep(8)
            raise ValueError("boom")

    ref = await diary(sim, Stuck, stuck_after=2, call_timeout=20)
    with pytest.raises(RemoteFault) as raised:
        await ref.call(Stuck.hang)
    assert raised.value.event == "hang"
    lines = [r.getMessage() for r in caplog.records if r.levelno >= logging.WARNING]
    assert len(lines) >= 2
    assert all("=hang " in line and "=_turn" not in line for line in lines), lines
