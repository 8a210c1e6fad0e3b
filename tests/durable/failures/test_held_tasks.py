"""A durable task that kills its hosts is held as a saga is, unless it has `attempts`."""

import pytest
import trio

from clusterkit import DurableEntity, task
from tests.durable.diaries import once
from tests.durable.failures.releases import HOUR, Release
from tests.promises import Promise


async def started(release, script, **options):
    """Start a task that runs `script`; return the list to which its hook adds its end."""
    ends = []

    class Report(DurableEntity[int], kind="report"):
        @task(durable=True, public=True, **options)
        async def export(self, run) -> None:
            await script(run)

        @export.ended
        def ended(self, run):
            ends.append(type(run.error).__name__ if run.error else run.outcome)

    node = await release.sim.start("a", entities=[Report], store="db")
    await node.entity(Report, "may").post(Report.export)
    return ends


@Promise("stored-work-survives")
@Promise("host-killing-work-held")
@pytest.mark.parametrize("action", [None, "retry", "cancel"])
@once
async def test_it_is_listed_and_goes_on_after_a_rollback(sim, action):
    release = Release(sim)
    ends = await started(release, lambda _: release.kill())
    await release.live(1000)
    await trio.sleep(70)
    [held] = (await release.tasks())["tasks"]
    assert (release.kills, held["state"], ends) == (5, "stuck", [])
    assert held["step"]["error"].startswith("HostDied")
    recovery = release.node._optional.entities.durables.task_recoveries["report"]
    assert recovery.stuck_count[0] == 1  # for the alert
    release.is_bad = False
    if action:
        await release.tasks(action, of="report/may")
    await release.live(5 if action else HOUR)
    assert ends == ["cancelled" if action == "cancel" else "done"]
    assert not sim.store("db").execute(
        "select * from ck_answer where id like '%stuck%'"
    )


@Promise("only-crashes-use-attempts")
@once
async def test_with_attempts_it_gives_up(sim):
    release = Release(sim)
    ends = await started(release, lambda _: release.kill(), attempts=5)
    await release.live(1000)
    assert (release.kills, ends) == (5, ["TaskGaveUp"])


@pytest.mark.parametrize("deaths", [0, 1, 4])
@once
async def test_five_crashes_of_the_entity_end_it_also_after_deaths(sim, deaths):
    release, crashes = Release(sim), []

    async def script(run):
        if release.kills < deaths:
            await release.kill()
        await trio.sleep(0.1)
        async with run.turn():
            crashes.append(run.attempt)
            raise KeyError("month")

    ends = await started(release, script)
    await release.live(1000, awake=1000)
    assert (len(crashes), ends) == (5, ["TaskGaveUp"])
