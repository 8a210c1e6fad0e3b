"""On each way within a node, the receiver has an array as it was when it was sent."""

from collections.abc import AsyncIterator

import numpy as np
import pytest

from clusterkit import GenServer, Stream, call, cast, feed, stream
from tests.durable.diaries import once
from tests.fronts.alike.keepers import BY_NAME, on_each_front, run_on_node
from tests.fronts.alike.kinds import read_only
from tests.fronts.tour.fronts import until


class Recorder(GenServer):
    def __init__(self):
        self.got, self.buffer = [], np.zeros(1)

    @call
    def take(self, frame) -> None:
        self.got.append(frame)

    @cast
    def drop(self, frames) -> None:
        self.got += frames["all"]

    @call
    def give(self):
        self.buffer += 1
        return self.buffer

    @feed
    def latest(self):
        return self.buffer

    @stream
    async def download(self) -> AsyncIterator[np.ndarray]:
        for _ in range(2):
            self.buffer += 1
            yield self.buffer

    @stream
    async def upload(self, other: Stream) -> None:
        self.got += [frame async for frame in other]

    @call
    def kept(self) -> list:
        return self.got

    @call
    def fill(self, holder) -> None:
        holder.array[:] = 7


class Holder:
    def __init__(self, array):
        self.array = array


async def frames_by_each_way(ref):
    """Return the numbers in the frames that the recorder has got, and in those that it gave."""
    buffer = np.zeros(1)
    await ref.call(Recorder.take, buffer)
    buffer += 1
    await ref.cast(Recorder.drop, frames={"all": (buffer,)})
    buffer += 1
    async with ref.stream(Recorder.upload) as upload:
        for _ in range(2):
            await upload.send(buffer)
            buffer += 1
        await upload.finish()
    async with ref.subscribe(Recorder.latest) as updates:
        given = [(await anext(updates)).value]
    given.append(await ref.call(Recorder.give))
    async with ref.stream(Recorder.download) as download:
        given += await download.collect()
    await ref.call(Recorder.give)
    return [[f.item() for f in each] for each in (await ref.call(Recorder.kept), given)]


async def recorder_on(node, front):
    await node.start("recorder", front.kind(Recorder))
    return node.ref(Recorder, "recorder")


@on_each_front
@pytest.mark.parametrize("caller", ["program", "actor"])
def test_no_frame_follows_its_buffer(front, caller):
    seen = []

    async def work(node):
        seen.extend(await frames_by_each_way(await recorder_on(node, front)))

    run_on_node(front, caller, work)
    assert seen == [[0, 1, 2, 3]] * 2


@on_each_front
def test_no_frame_in_a_channel_follows_its_buffer(front):
    seen, buffer = [], np.zeros(1)

    async def keep(message):
        seen.append(message.value)

    async def work(node):
        await node.channels.join("frames", keep)
        for number in range(3):
            buffer[:] = number
            await node.channels.send("frames", buffer)
        await until(lambda: len(seen) == 3)

    run_on_node(front, "program", work)
    assert [frame.item() for frame in seen] == [0, 1, 2]


@once
async def test_no_frame_follows_its_buffer_in_a_simulation(sim):
    node = await sim.start("a", actors={"recorder": Recorder})
    assert (
        await frames_by_each_way(node.ref(Recorder, "recorder")) == [[0, 1, 2, 3]] * 2
    )


@pytest.mark.parametrize("name", ["trio", "in_loop"])
def test_actors_share_a_read_only_array_and_one_in_a_plain_instance(name):
    table, holder, seen = read_only(np.zeros(2)), Holder(np.zeros(1)), []

    async def work(node):
        ref = await recorder_on(node, BY_NAME[name])
        await ref.call(Recorder.fill, holder)
        await ref.call(Recorder.take, table)
        seen.extend(await ref.call(Recorder.kept))

    run_on_node(BY_NAME[name], "actor", work)
    assert seen[0] is table
    assert holder.array.tolist() == [7]
