"""By default a shutdown waits five seconds for a saga's running step, and for nothing else."""

import pytest
import trio

from clusterkit import Limit, RetryAfter
from tests.promises import Promise

from .sagas import DAY, Saga, on_both_loops, once


class Mailing(Saga):
    """Sends one mail, which takes `seconds`."""

    def __init__(self, seconds, loop="trio", *, is_saga=True):
        super().__init__(self.deliver, loop, is_saga=is_saga)
        self.seconds = seconds

    async def deliver(self, _, run):
        await run.step("send", self.send)

    async def send(self):
        self.calls.append("mail")
        await self.sleep(self.seconds)


async def seconds_to_stop(sim):
    """Shut the host down after a second; return how many whole seconds that takes."""
    await trio.sleep(1)
    began = sim.now
    await sim.stop("a")
    return int(sim.now - began)


@Promise("task-gets-grace")
@on_both_loops
@pytest.mark.parametrize(("seconds", "delay", "mails"), [(5.6, 4, 1), (6.2, 5, 2)])
@once
async def test_only_a_step_that_needs_over_five_more_seconds_is_repeated(
    sim, loop, seconds, delay, mails
):
    await (mailing := Mailing(seconds, loop)).start(sim)
    assert await seconds_to_stop(sim) == delay
    await sim.restart("a")
    assert (await mailing.end()).outcome == "done"
    assert len(mailing.calls) == mails


@Promise("task-gets-grace")
@pytest.mark.parametrize(("is_saga", "delay"), [(True, 5), (False, 0)])
@once
async def test_a_long_step_delays_a_shutdown_by_the_grace(sim, is_saga, delay):
    await Mailing(DAY, is_saga=is_saga).start(sim)
    assert await seconds_to_stop(sim) == delay


@on_both_loops
@once
async def test_a_cancel_waits_for_no_step(sim, loop):
    await (mailing := Mailing(DAY, loop)).start(sim)
    await trio.sleep(1)
    await mailing.call("cancel")
    assert (await mailing.end(within=1)).outcome == "cancelled"


def fail():
    raise RetryAfter(3)


async def wait_for_slot(_, run):
    limit = Limit("daily", rate=(1, DAY))
    for name in "ab":
        await run.step(name, lambda: None, limit=limit)


WAITS = {
    "sleep": lambda _, run: run.sleep("a", 3),
    "until": lambda _, run: run.until("a", lambda: False),
    "retry": lambda _, run: run.step("a", fail),
    "limit": wait_for_slot,
}


@pytest.mark.parametrize("wait", WAITS)
@once
async def test_a_saga_that_waits_delays_no_shutdown(sim, wait):
    await (saga := Saga(WAITS[wait], is_saga=True)).start(sim)
    assert await seconds_to_stop(sim) == 0
    assert (len(saga.records()), saga.ends) == (1, [])
