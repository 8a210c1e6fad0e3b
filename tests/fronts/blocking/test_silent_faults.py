"""From threads, too, the actor core warns of a mistake and reports nothing false."""

from time import monotonic, sleep

import pytest

from clusterkit import Config, aio, blocking, call
from tests.waiting import TIMEOUT

PATIENT = Config(down_after=TIMEOUT, dead_after=2 * TIMEOUT)
"""A busy machine must not end a new node's wait for its ring."""


def cluster(name, **options):
    return blocking.create_cluster(name, port=0, cookie="c", config=PATIENT, **options)


def wait_for(condition):
    deadline = monotonic() + TIMEOUT
    while not condition():
        assert monotonic() < deadline
        sleep(0.01)


def test_a_failed_start_takes_back_its_offer():
    class Scheduler(aio.GenServer):
        async def init(self):
            await self.node.services.advertise("scheduler")
            raise FileNotFoundError

    with cluster("a") as node:
        with pytest.raises(FileNotFoundError):
            node.start("scheduler", Scheduler)
        assert not node.services.all("scheduler")


def test_a_new_standby_hears_only_of_the_real_end_of_its_primary():
    class Primary(aio.GenServer):
        @call
        def end(self):
            self.exit()

    class Standby(aio.GenServer):
        def init(self):
            self.monitor("primary@b")

        def handle_info(self, down):
            reasons.append(down.reason)

    reasons = []
    with (
        cluster("a") as a,
        cluster("b", actors={"primary": Primary}, seeds=[a.address]),
    ):
        wait_for(lambda: "b" in a.ring)
        with cluster("c", actors={"standby": Standby}, seeds=[a.address]) as c:
            c.call("primary@b", "end")
            wait_for(lambda: reasons)
    assert reasons == ["normal"]
