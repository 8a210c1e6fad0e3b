"""The room on the page about feeds shows who is there, also through a move."""

import pytest
import trio

from tests.marks import few_seeds


@pytest.mark.parametrize("end", ["stop", "crash"])
@few_seeds
async def test_names_stay_through_a_move_and_the_absent_go(sim, load, end):
    cls = load("how-to/feeds.md", "class Room").Room
    first = await sim.start("one", entities=[cls], store="db")
    await sim.start("two", entities=[cls], store="db", seeds=[first.address])
    webs = {
        name: await sim.start(name, seeds=[first.address])
        for name in ("ann", "bob", "cy")
    }
    await trio.sleep(5)
    shown, snapshots = [], []

    async def watch(name, task_status):
        room = webs[name].entity(cls, "lobby")
        with trio.CancelScope() as scope:
            async with room.subscribe(cls.present, who=name) as updates:
                task_status.started(scope)
                async for update in updates:
                    if name == "ann":
                        shown.append(update.value)
                        snapshots.append(update.is_snapshot)

    async with trio.open_nursery() as nursery:
        scopes = {name: await nursery.start(watch, name) for name in webs}
        await trio.sleep(15)
        assert shown[-1] == ["ann", "bob", "cy"]

        shown.clear()
        snapshots.clear()
        await getattr(sim, end)(webs["ann"].owner("lobby", kind="room").id)
        scopes["cy"].cancel()  # neither host sees cy leave
        await trio.sleep(30)
        assert any(snapshots)
        assert [names for names in shown if names[:2] != ["ann", "bob"]] == []
        assert shown[-1] == ["ann", "bob"]

        scopes["bob"].cancel()
        await trio.sleep(5)
        assert shown[-1] == ["ann"]
        nursery.cancel_scope.cancel()
