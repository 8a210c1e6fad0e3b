"""The load on the store when 200 entries are due together."""

import trio

from clusterkit import Limit
from clusterkit.django.database import records
from clusterkit.store.database import Database
from tests.fronts.django_app.virtual.entries import entries, few_stops  # noqa: F401
from tests.fronts.django_app.virtual.shops import KIND, in_shop, until


@in_shop
async def test_they_are_enqueued_in_seconds_by_few_requests_at_a_time(shop):
    """A real store has few connections, and the wait for one counts against its timeout."""
    schedule = entries(**{f"customer {number}": 30 for number in range(200)})
    request, under_way = Database.request, []

    async def counted(database, *args, **options):
        under_way.append(len(database._requests))
        return await request(database, *args, **options)

    shop._patch.setattr(Database, "request", counted)
    await trio.sleep(31 - shop.sim.wall() % 30)
    for name in "one", "two":
        node = await shop.host(name, schedule=schedule)
    await node.pause_limit(Limit(KIND))
    shop.store.latency(0.01)
    await trio.sleep(30 - shop.sim.wall() % 30)
    await until(lambda: records().count() == 200, 3)
    await trio.sleep(35 - shop.sim.wall() % 30)  # now each entry is held up
    before = len(under_way)
    await trio.sleep(5)
    assert (len(under_way) - before) / 5 < 400
    assert max(under_way) < 20
