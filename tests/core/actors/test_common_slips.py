"""Common slips in an actor's class get a message that names the remedy."""

import pytest

import clusterkit
from clusterkit import aio, call
from clusterkit.errors import BadArguments, ConfigError, NoSuchActor, RemoteFault
from clusterkit.testing import simulated

once = simulated(seeds=[0])
on_both = pytest.mark.parametrize("base", [clusterkit.Entity, aio.Entity])


@on_both
@once
async def test_a_timer_that_nothing_handles_is_refused(sim, base):
    class Round(base, kind="round"):
        @call
        def begin(self) -> None:
            self.send_after(1, "close")

    with pytest.raises(RemoteFault, match=r"ConfigError.*Round.* no handle_info"):
        await (await sim.entity(Round)).call(Round.begin)


@once
async def test_stop_refuses_what_is_no_local_name(sim):
    node = await sim.start("a")
    ref = await node.start("worker", clusterkit.GenServer)
    for given in (ref, "worker@a", "worker@b"):
        with pytest.raises(ConfigError, match=r"ref\.name"):
            await node.stop(given)
    for name in ("unknown", "user/ann@example.com", ref.name):
        await node.stop(name)
    with pytest.raises(NoSuchActor):
        node.resume("worker")


@once
async def test_a_timeout_among_the_arguments_points_to_within(sim):
    class Quiz(clusterkit.Entity, kind="quiz"):
        @call
        def begin(self, rounds: int) -> None: ...

    quiz = await sim.entity(Quiz, "a")
    with pytest.raises(BadArguments, match=r"'timeout'; .* ref\.within\(seconds\)"):
        await quiz.call(Quiz.begin, 3, timeout=3)
    with pytest.raises(BadArguments, match=r"'time'$"):
        await quiz.call(Quiz.begin, 3, time=3)
