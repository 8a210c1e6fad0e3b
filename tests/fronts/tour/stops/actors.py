"""The life of an actor, and the methods that it calls on itself."""

import pytest

from clusterkit import Down, GenServer, Supervisor, call, cast, later
from clusterkit.errors import ActorDown, NameTaken, NoSuchActor, RemoteFault
from tests.fronts.tour.counter import Counter
from tests.fronts.tour.fronts import until
from tests.fronts.tour.recorder import hook
from tests.fronts.tour.visit import Needs


class Diarist(GenServer):
    def __init__(self, diary):
        self.diary = diary

    @hook
    async def init(self):
        self.diary.append(f"init {self.name}")

    @hook
    async def terminate(self, reason):
        self.diary.append(f"terminate {reason}")

    @hook
    async def handle_call(self, event, args, kwargs):
        return [event, *args, kwargs]

    @hook
    async def handle_cast(self, event, args, kwargs):
        self.diary.append(event)

    @hook
    async def handle_info(self, message):
        self.diary.append(message)

    @cast
    async def quit(self):
        self.exit()

    @call
    async def set_timers(self):
        cancel = self.send_after(0.001, "cancelled")
        cancel()
        self.send_after(0.01, "rang")
        await self.ref.cast(Diarist.note, "to myself")

    @cast
    def note(self, text):
        self.diary.append(text)

    @call
    async def watch(self, actor, node):
        self.demonitor(self.monitor(actor))
        monitors = self.monitor(actor), self.monitor_node(node)
        await self.node.call(actor, "where")  # the monitors have arrived before it
        return monitors


async def start_exit_and_stop(node, kind):
    diary = []
    ann = await node.start("ann", kind(Diarist), diary)
    assert diary == ["init ann"]
    with pytest.raises(NameTaken):
        await node.start("ann", kind(Counter))
    assert await node.call("ann", "anything", 1, b=2) == ["anything", 1, {"b": 2}]

    await ann.cast(Diarist.quit)
    await until(lambda: diary[1:], ["terminate normal", "init ann"])

    await node.cast("ann", "last words")
    await node.stop("ann")
    assert diary[3:] == ["last words", "terminate shutdown"]
    with pytest.raises(NoSuchActor):
        await node.call("ann", "anything")


async def pause_and_resume(node):
    await node.pause("counter")
    await node.cast("counter", "bump", 1)
    [counter] = [a for a in (await node.statistics()).actors if a.state == "paused"]
    assert (counter.name, counter.mailbox) == ("counter", 1)
    await node.resume("counter")
    assert await node.call("counter", "take") == 1


async def timers(node, kind):
    diary = []
    ann = await node.start("ann", kind(Diarist), diary)
    await ann.call(Diarist.set_timers)
    await until(lambda: sorted(diary[1:]), ["rang", "to myself"])


class Metronome(GenServer):
    def __init__(self, beats):
        self.beats = beats

    async def init(self):
        self.run_every(0.005, self.beat)

    def beat(self):
        self.beats.append(self.name)


async def ticks(node, kind):
    beats = []
    await node.start("metronome", kind(Metronome), beats)
    await until(lambda: beats[:3], ["metronome"] * 3)
    await node.stop("metronome")


async def monitors(node, stranger, kind):
    diary = []
    await node.kernel.connect(stranger.address)
    ann = await node.start("ann", kind(Diarist), diary)
    of_actor, of_node = await ann.call(Diarist.watch, "counter@baz", "baz")
    await stranger.stop("counter")
    await until(lambda: diary[1:], [Down(of_actor, "counter@baz", "shutdown")])
    await node.kernel.disconnect("baz")
    await until(lambda: diary[2:], [Down(of_node, "@baz", "noconnection")])


class Oracle(GenServer):
    @call
    async def ask(self):
        self.send_after(0, self.caller)
        return later()

    async def handle_info(self, caller):
        caller.reply(f"later, {caller.node}")


@Needs(actors={"oracle": Oracle})
async def late_replies(senders):
    for sender in senders:
        assert await sender.call("oracle", "ask") == f"later, {sender.name}"


async def handlers_of_an_instance(node, kind):
    server, names = kind(Counter)(), []

    @server.on_cast("enter")
    async def enter(name):
        names.append(name)

    @server.on_call("who")
    async def who():
        return names

    await node.start("door", server)
    await node.cast("door", "enter", "ann")
    assert await node.call("door", "who") == ["ann"]


class Parent(Supervisor):
    def __init__(self, child):
        self.child = child

    async def init(self):
        await self.start_child("child", self.child, 10)


@Needs(errors=["actor_crashed"])
async def supervision(node, kind):
    await node.start("parent", kind(Parent), kind(Counter))
    assert await node.call("child", "add", 1) == 11
    with pytest.raises(RemoteFault, match="as planned"):
        await node.call("child", "crash")
    assert await node.call("child", "take") == 10
    await node.stop("parent")
    with pytest.raises(NoSuchActor):
        await node.call("child", "take")


@Needs(errors=["actor_crashed", "actor_gave_up"])
async def too_many_crashes(node):
    async def crash():
        with pytest.raises((RemoteFault, ActorDown, NoSuchActor)):
            await node.call("counter", "crash")
        return node.missing_actors

    assert node.missing_actors == []
    await until(crash, ["counter"])
    assert not node.is_ready
