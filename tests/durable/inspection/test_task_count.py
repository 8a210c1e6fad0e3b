"""The number of an entity's tasks includes those that are not listed."""

from functools import partial

import trio

from clusterkit.inspection.tasks import listing
from tests.durable.tasks.families import Family, nap
from tests.durable.tasks.sagas import once


@once
async def test_tasks_beyond_the_listed_ones_are_counted(sim, monkeypatch):
    monkeypatch.setattr(listing, "MAX_ROWS", 2)
    family = Family(lambda *at: family.gather(*at, [60, 61, 62], key="j"), nap)
    await family.start(sim)
    await trio.sleep(2)
    read = partial(listing.steps_of, {}, "job", "j", str)
    tasks, count = await family.node.store.database().read_in_background(read)
    assert (len(tasks), count) == (2, 3)
