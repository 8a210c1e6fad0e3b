"""What a failed simulated test says: the seed, the command that repeats it, a picture."""

from __future__ import annotations

import asyncio  # noqa: TID251
import os
import re
import shlex
import shutil
import subprocess
from enum import IntEnum
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest
import trio

from clusterkit import GenServer, aio, call, cast, create_client, stream
from clusterkit.errors import CallTimeout
from clusterkit.testing import simulate, simulated
from clusterkit.testing.diagram import draw
from clusterkit.testing.recording import LAST, MomentKind, Recording, shown
from clusterkit.testing.runner import run
from clusterkit.testing.sim import ClusterSimulation
from tests.unit.testing.pytest_process import run_pytest

SVG = "{http://www.w3.org/2000/svg}"

FAILING = """
import pytest

from clusterkit.testing import simulated


@simulated(seeds=range(3, 9))
@pytest.mark.parametrize("text", ["it's", "b"])
async def test_number(sim, text):
    foo = await sim.start("foo")
    assert sim.seed < 5, text
"""


class Inbox(GenServer):
    def __init__(self):
        self.texts = []

    @call
    async def post(self, text):
        self.texts.append(text)
        return len(self.texts)

    @call
    async def sleep(self, seconds):
        await trio.sleep(seconds)

    @cast
    async def note(self, text):
        pass

    @stream
    async def count(self, out, upto):
        return upto


def texts(svg):
    return [text.text for text in ET.fromstring(svg).iter(f"{SVG}text")]


def recorded(main, seed=1, most=LAST):
    recording = Recording(most)
    run(main, ClusterSimulation(seed, recording))
    return recording


def lines(recording):
    return [m.text for m in recording.moments]


def test_command_in_the_report_repeats_the_failure_only(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")  # they load slowly
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests" / "test_race.py").write_text(FAILING)
    first = run_pytest(tmp_path, f"--basetemp={tmp_path}/tmp")
    commands = re.findall(r"repeat it: (.*)", first.stdout)
    assert len(commands) == 2, first.stdout
    assert "simulated with seed=5" in first.stdout

    variable, python, *words = shlex.split(commands[0])
    assert (variable, python) == ("SIMULATED_SEEDS=5", "python")
    again = run_pytest(tmp_path, *words[2:], SIMULATED_SEEDS="5")
    assert "1 failed" in again.stdout, again.stdout
    assert "simulated with seed=5" in again.stdout

    files = re.findall(r"look at it: (.*)", first.stdout)
    assert [Path(file).parent.parent for file in files] == [tmp_path / "tmp"] * 2
    assert "test_number[it's], seed 5" in texts(Path(files[0]).read_text())


def test_outside_of_pytest_the_command_is_the_one_that_ran(tmp_path):
    program = tmp_path / "check.py"
    program.write_text(FAILING + "\n\ntest_number(text='x')\n")
    command = [os.sys.executable, str(program)]
    env = os.environ | {"PYTHONPATH": str(Path(__file__).parents[3])}
    env |= {"TMPDIR": str(tmp_path)}
    ended = subprocess.run(
        command, check=False, capture_output=True, text=True, env=env
    )
    assert f"repeat it: SIMULATED_SEEDS=5 {shlex.join(command)}" in ended.stderr
    (file,) = tmp_path.glob("clusterkit-*/seed-5.svg")
    assert f"look at it: {file}" in ended.stderr


def test_skipped_test_has_no_report():
    @simulated
    async def skipped(sim):
        pytest.skip("not today")

    with pytest.raises(pytest.skip.Exception) as caught:
        skipped()
    assert "repeat it" not in "".join(caught.value.__notes__)


def test_picture_that_cannot_be_written_does_not_hide_the_error(monkeypatch, tmp_path):
    @simulated
    async def fails(sim):
        raise ValueError("the test's own")

    monkeypatch.setattr("tempfile.mkdtemp", lambda **_: str(tmp_path / "missing"))
    with pytest.raises(ValueError, match="the test's own") as caught:
        fails()
    assert "could not be written" in caught.value.__notes__[-1]


async def busy(sim):
    foo = await sim.start("foo", actors={"inbox": Inbox})
    bar = await sim.start("bar", actors={"inbox": Inbox}, seeds=[foo.address])
    await sim.converged()
    async with trio.open_nursery() as nursery:
        for i in range(20):
            nursery.start_soon(bar.proxy(Inbox, "inbox", at="foo").post, str(i))
            nursery.start_soon(foo.proxy(Inbox, "inbox", at="bar").post, str(i))
    sim.cut("foo", "bar")
    await foo.proxy(Inbox, "inbox", at="bar").post("again")


def test_recording_changes_nothing_in_the_run():
    simulation = ClusterSimulation(3, Recording())
    assert run(busy, simulation).hash == simulate(busy, seed=3).hash


def test_recording_and_picture_are_bounded():
    recording = recorded(busy, most=7)
    assert len(recording.moments) == 7
    svg = draw(recording, "busy", "the end")
    assert "busy: the last 7 moments" in texts(svg)
    assert len(texts(svg)) < 7 * 2 + 8


def test_calls_are_recorded_from_the_request_to_the_answer():
    async def main(sim):
        foo = await sim.start("foo")
        bar = await sim.start("bar", actors={"inbox": Inbox})
        await foo.meet(bar.address)
        assert await foo.proxy(Inbox, "inbox", at="bar").post("a") == 1
        assert await bar.proxy(Inbox, "inbox").post("b") == 2

    *_, sent, answered, arrived, local = recorded(main).moments
    assert (sent.node, sent.text, sent.to) == ("foo", "inbox.post('a')", "bar")
    assert (answered.node, answered.text) == ("bar", "inbox.post('a') = 1")
    assert (arrived.node, arrived.text) == ("foo", "1")
    assert (answered.cause, arrived.cause) == (sent, answered)
    assert sent.time < answered.time < arrived.time
    assert (local.node, local.text) == ("bar", "inbox.post('b') = 2")


def test_casts_and_streams_are_recorded_where_they_arrive():
    async def main(sim):
        foo = await sim.start("foo")
        bar = await sim.start("bar", actors={"inbox": Inbox})
        await foo.meet(bar.address)
        inbox = foo.ref(Inbox, "inbox", at="bar")
        for text in "aab":
            await inbox.cast(Inbox.note, text)
        async with inbox.stream(Inbox.count, 3) as numbers:
            assert await numbers.result() == 3

    recording = recorded(main)
    arrivals = [m for m in recording.moments if m.kind is MomentKind.ARRIVAL]
    assert [m.text for m in arrivals] == [
        "inbox.note('a')",
        "inbox.note('a')",
        "inbox.note('b')",
        "inbox.count(3) = 3",
    ]
    causes = [m.cause.number for m in arrivals]
    assert causes == sorted(set(causes))


def test_cast_is_recognised_though_its_arguments_look_different_on_arrival():
    class Colour(IntEnum):
        RED = 1

    async def main(sim):
        foo = await sim.start("foo")
        bar = await sim.start("bar", actors={"inbox": Inbox})
        await foo.meet(bar.address)
        await foo.proxy(Inbox, "inbox", at="bar").note(Colour.RED)
        await foo.proxy(Inbox, "inbox", at="bar").post("fence")

    recording = recorded(main)
    (arrival,) = [m for m in recording.moments if m.text == "inbox.note(1)"]
    assert "RED" in arrival.cause.text


def test_calls_that_fail_say_why():
    async def main(sim):
        foo = await sim.start("foo", actors={"inbox": Inbox})
        inbox = foo.ref(Inbox, "inbox").within(1)
        with pytest.raises(CallTimeout):
            await inbox.call(Inbox.sleep, 5)
        with trio.move_on_after(1):
            await inbox.call(Inbox.sleep, 5)

    *_, timeout, _, cancelled = lines(recorded(main))
    assert timeout == "CallTimeout: inbox@foo sleep: no answer within 1 s"
    assert cancelled == "cancelled"


def test_node_that_crashed_sends_nothing_more():
    async def main(sim):
        foo = await sim.start("foo")
        bar = await sim.start("bar", actors={"inbox": Inbox})
        await foo.meet(bar.address)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(bar.proxy(Inbox, "inbox").sleep, 5)
            await trio.sleep(1)
            nursery.cancel_scope.cancel()
            await sim.crash("bar")
        await sim.restart("bar")

    assert lines(recorded(main))[-3:] == [
        "inbox.sleep(5)",
        "bar crashed",
        "bar@bar:7022 started",
    ]


def test_partition_is_a_wall_between_lanes():
    async def main(sim):
        for name in "abc":
            await sim.start(name)
        sim.partition({"a", "b"})
        await sim.crash("c")
        sim.heal()

    root = ET.fromstring(draw(recorded(main), "t", "e"))
    classes = [line.get("class") for line in root.iter(f"{SVG}line")]
    assert classes.count("wall") == 1
    assert classes.count("cross") == 2


def test_names_and_values_are_text_and_never_markup():
    nasty = "</text><script>alert(1)</script>\x00\x1b\ud800\u202e&amp;\n"

    async def main(sim):
        foo = await sim.start("foo", actors={"inbox": Inbox})
        await foo.proxy(Inbox, "inbox").post(nasty[:20])
        sim.trace(nasty)

    svg = draw(recorded(main), nasty, nasty)
    svg.encode()
    root = ET.fromstring(svg)
    assert root.find(f".//{SVG}script") is None
    expected = "</text><script>alert(1)</script>····&amp;·"
    assert texts(svg).count(expected) == 3


def test_values_are_shown_short_whatever_they_are():
    class Broken:
        def __repr__(self):
            raise RuntimeError

    class deque:  # noqa: N801 - `reprlib` takes it for the one of `collections`
        pass

    assert len(shown("x" * 10**6)) < 30
    assert shown(b"x" * 10**6) == "<1000000 bytes>"
    assert len(shown([list(range(99))] * 99)) < 80
    assert "Broken" in shown(Broken())
    assert shown(deque()).startswith("<")


def test_picture_of_nothing_can_be_drawn():
    assert "the end" in texts(draw(Recording(), "nothing", "the end"))


def test_a_test_with_a_client_gets_its_picture():
    @simulated(seeds=[0])
    async def fails(sim):
        foo = await sim.start("foo", actors={"inbox": Inbox})
        options = {"cookie": "simulated", "platform": sim.platform("web")}
        async with create_client("web", nodes=[foo.address], **options) as client:
            assert await client.call("inbox", "post", "hello") == 2

    with pytest.raises(AssertionError) as error:
        fails()
    picture = Path(error.value.__notes__[-1].removeprefix("look at it: "))
    assert "hello" in picture.read_text()
    shutil.rmtree(picture.parent)


def test_calls_that_asyncio_makes_at_once_each_get_their_arrows():
    class Poster(aio.GenServer):
        @call
        async def post_both(self):
            inbox = self.node.ref(Inbox, "inbox", at="foo")
            await asyncio.gather(*(inbox.call(Inbox.post, text) for text in "xy"))

    async def main(sim):
        foo = await sim.start("foo", actors={"inbox": Inbox})
        bar = await sim.start("bar", actors={"poster": Poster}, seeds=[foo.address])
        await bar.call("poster", "post_both")

    recording = Recording()
    run(main, ClusterSimulation(0, recording))
    arrivals = [
        moment for moment in recording.moments if moment.kind is MomentKind.ARRIVAL
    ]
    assert len(arrivals) == 2
    for arrival in arrivals:
        assert arrival.text.startswith(arrival.cause.text)
