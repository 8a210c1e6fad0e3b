"""Numpy arrays in whole programs: calls, streams, entities, and what operators see."""

import json
from collections.abc import Iterable
from types import SimpleNamespace

import numpy as np
import pytest
from numpy.typing import ArrayLike, NDArray

from clusterkit import Config, Entity, GenServer, aio, call, feed, stream
from clusterkit.actors.display.values import shown
from clusterkit.aio.web.messages import json_of
from clusterkit.annotations.forms import fits
from clusterkit.errors import BadArguments
from clusterkit.node.commands.json_values import json_value
from tests.marks import few_seeds

from .running import HERE, on_asyncio

IMAGE = np.arange(3 * 2**15, dtype="f4").reshape(3, -1)


class Model(GenServer):
    @call
    def double(self, array: NDArray[np.float32]):
        array *= 2
        self.last = array
        return array

    @call
    def total(self):
        return self.last.sum()

    @call
    def check(self, a: ArrayLike, b: Iterable[float], c: np.bool_, d: np.int8, e: int):
        return c

    @stream
    async def negate(self, rows):
        async for row in rows:
            await rows.send(-row)


class Weights(Entity):
    weights = None

    def dump(self):
        return {"weights": self.weights}

    def load(self, value):
        self.weights = value["weights"]

    @call
    def add(self, array):
        if self.weights is None:
            self.weights = np.zeros_like(array)
        self.weights += array
        return self.weights


@few_seeds
async def test_arrays_travel_in_calls_and_streams(sim):
    config = Config(check_arguments=True)
    a = await sim.start("a", actors={"model": Model}, config=config)
    b = await sim.start("b", seeds=[a.address])
    await sim.converged()
    model = b.ref(Model, "model", at="a")
    np.testing.assert_equal(await model.call(Model.double, IMAGE), IMAGE * 2)
    assert await model.call(Model.total) == (IMAGE * 2).sum()
    row = IMAGE[0, :3]
    assert await model.call(Model.check, row, row, np.True_, np.int8(1), np.int8(2))
    with pytest.raises(BadArguments, match="array"):
        await model.call(Model.double, [1.0])
    async with model.stream(Model.negate) as rows:
        for row in IMAGE:
            await rows.send(row)
            np.testing.assert_equal(await anext(rows), -row)
    assert (await a.call("model", "double", np.ones(1))).tolist() == [2]


@pytest.mark.parametrize("store", [None, "app.db"])
@few_seeds
async def test_arrays_move_with_their_entities(sim, store):
    options = {"store": store, "entities": {"e": Weights}}
    a = await sim.start("a", **options)
    b = await sim.start("b", seeds=[a.address], **options)
    await sim.converged()
    for key in range(4):
        await a.call(f"e/{key}", "add", IMAGE)
    await sim.stop("a")
    for key in range(4):
        np.testing.assert_equal(await b.call(f"e/{key}", "add", IMAGE), IMAGE * 2)


@pytest.mark.usefixtures("run_in")
@on_asyncio
async def test_a_program_and_its_actors_share_no_array():
    async with aio.create_cluster("a", **HERE, actors={"model": Model}) as node:
        for size in (2, 2**15):
            sent = np.ones(size, "f4")
            got = await node.call("model", "double", sent)
            assert (sent.sum(), got.sum()) == (size, 2 * size)
            got[:] = 0
            assert await node.call("model", "total") == 2 * size


def test_an_array_fits_a_field_whatever_its_shape():
    assert fits(IMAGE, NDArray[np.float32])
    assert fits(np.array(1.0), np.ndarray[tuple[int], np.dtype[np.float64]])
    assert not fits([1.0], np.ndarray)


@pytest.mark.parametrize(
    ("value", "plain"),
    [
        (np.eye(2, dtype="u1"), [[1, 0], [0, 1]]),
        ([np.int64(1), np.True_, np.array(0.5)], [1, True, 0.5]),
        (np.array(["2026-01-02"], "M8[ns]"), ["2026-01-02T00:00:00.000000000"]),
        (np.array([1j]), ["1j"]),
        (np.ones(1, [("x", "i1", (2,)), ("y", "U1")]), [{"x": [1, 1], "y": "1"}]),
        (np.ma.array([1, 2], mask=[False, True]), [1, None]),
    ],
)
def test_the_command_line_and_browsers_get_lists(value, plain):
    assert json.dumps(json_value(value)) == json.dumps(plain)
    update = SimpleNamespace(value=value, id="1", is_snapshot=False)
    assert json.loads(json_of(update, feed(lambda _: value)))["value"] == plain


def test_show_gives_dtype_and_shape():
    values = [IMAGE, np.int8(0), np.False_, np.datetime64("2026-01-02")]
    assert json.dumps(shown(values)) == json.dumps(
        ["<ndarray of float32, shape (3, 32768)>", 0, False, "2026-01-02"]
    )


@on_asyncio
async def test_collect_returns_an_array_whose_reader_was_cancelled():
    class Camera(GenServer):
        @stream
        async def frames(self, count):
            for _ in range(count):
                yield np.arange(3)

    async with aio.create_cluster("a", **HERE) as node:
        camera = await node.start("camera", Camera)
        for count in (1, 2):
            async with camera.stream(Camera.frames, count) as frames:
                await frames._handle.keep(await anext(frames))
                assert np.array_equal(await frames.collect(), [[0, 1, 2]] * count)
