"""Which times an entry makes up when it returns to the schedule."""

import pytest
import trio

from tests.fronts.django_app.virtual.entries import dues, entries, with_jobs
from tests.fronts.django_app.virtual.shops import DAY, in_shop
from tests.promises import Promise

HOUR, NINE = 3600, 9 * 3600
SCHEDULE = entries(newsletter="09:00")
SCHEDULE["newsletter"]["zone"] = "UTC"
NAMES = "select key from ck_state where kind = '_entry'"


@pytest.fixture(autouse=True)
def _few_stops(monkeypatch):
    """Each poll and each hourly pruning costs real time."""
    for name in "dispatcher.POLL", "claims.SWEEP", "schedule.scheduler.LOOK":
        monkeypatch.setattr(f"clusterkit.django.{name}", 5)
    monkeypatch.setattr("clusterkit.django.actor.read_backends", list)


async def skip_to(shop, second_of_day):
    await shop.sim.skip((second_of_day - shop.sim.wall()) % DAY)


async def leave_before_nine(shop, **settings):
    """Leave only the host `other`, which has no schedule, and return at 09:00."""
    await skip_to(shop, NINE - 60)
    await shop.host("beat", **settings)
    await shop.host("other")
    await trio.sleep(15)
    await shop.sim.stop("beat")
    await trio.sleep(NINE - shop.sim.wall() % DAY)


async def count_after_return(shop, **settings):
    await shop.host("beat", **settings)
    await trio.sleep(20)
    return len(dues("newsletter"))


@Promise("schedule-returns")
@pytest.mark.parametrize(("minutes", "made_up"), [(14.9, 1), (16.1, 0)])
@in_shop
async def test_a_time_is_made_up_only_for_15_minutes(shop, minutes, made_up):
    await leave_before_nine(shop, schedule=SCHEDULE)
    await trio.sleep(minutes * 60)
    assert await count_after_return(shop, schedule=SCHEDULE) == made_up
    await skip_to(shop, NINE + 60)
    assert len(dues("newsletter")) == made_up + 1


@Promise("schedule-makes-up-latest")
@pytest.mark.parametrize("cause", ["stopped", "frozen", "cut off"])
@in_shop
async def test_a_downtime_of_the_other_host_does_not_count(shop, cause):
    await leave_before_nine(shop, schedule=SCHEDULE)
    await trio.sleep(70)
    if cause == "stopped":
        await shop.sim.stop("other")
        await trio.sleep(HOUR)
        await shop.host("other")
    elif cause == "frozen":
        shop.sim.pause("other")
        await trio.sleep(1000)
        shop.sim.resume("other")
    else:
        shop.store.down("other")
        await trio.sleep(1000)
        shop.store.up("other")
    await trio.sleep(130)
    assert await count_after_return(shop, schedule=SCHEDULE) == 1


@in_shop
async def test_a_job_that_is_no_entry_keeps_its_time(shop):
    await leave_before_nine(shop, actors=with_jobs(SCHEDULE))
    await trio.sleep(1000)
    assert await count_after_return(shop, actors=with_jobs(SCHEDULE)) == 1


@in_shop
async def test_a_standby_lists_none_of_its_entries(shop):
    await shop.host(schedule=SCHEDULE)
    await trio.sleep(3)
    shop.sim.partition(["one"], ["laptop"])
    await shop.host("laptop", schedule=entries(mine=5))
    await trio.sleep(70)
    assert shop.store.execute(NAMES) == [("newsletter",)]
