"""Pages learn of a death long before the next gathering."""

import trio

from clusterkit.node.overview import overview
from clusterkit.testing import simulate
from clusterkit.web.dashboard.choices import Choices
from clusterkit.web.dashboard.tables import DashboardTables
from clusterkit.web.dashboard.timeline import Timeline
from tests.fronts.web.dashboard.clusters import formed


def test_fifty_pages_see_a_death_without_another_gathering(monkeypatch):
    monkeypatch.setattr(overview, "SECONDS_PER_MEMBER", 100)
    seen = []

    async def watch(timeline):
        snapshot = await timeline.snapshot()
        while snapshot.members[-1].state != "dead":
            snapshot = await timeline.snapshot(snapshot)
        seen.append(snapshot)

    async def main(sim):
        first, _, last = await formed(sim, 3)
        timeline = Timeline(first)
        async with trio.open_nursery() as nursery:
            for _ in range(50):
                nursery.start_soon(watch, timeline)
            await trio.sleep(10)
            await sim.crash(last.name)
        assert overview.overview_of(first).latest.number == 2

    simulate(main)
    assert all(snapshot is seen[0] for snapshot in seen)
    assert DashboardTables(seen[0], Choices()).events()[0].event.name == "member_down"
