"""What queues do when a kind loses its host, or a limit is changed or removed."""

from collections import Counter
from random import Random

import pytest
import trio

from clusterkit import Limit, RetryAfter, aio, saga
from clusterkit.sagas.limits import poller
from tests.durable.limits.jobs import ONE, Jobs
from tests.durable.limits.tries import until
from tests.durable.tasks.sagas import DAY, IDLE, STORE, once
from tests.promises import Promise

DAILY = Limit("slow", rate=(1, DAY))


class Payout(aio.DurableEntity[None], kind="payout"):
    @saga(public=True)
    async def send(self, run) -> None:
        await run.step("pay", self.pay, limit=ONE)

    async def pay(self) -> None:
        pass


@pytest.mark.parametrize("end", ["stop", "crash"])
@once
async def test_a_kind_without_a_host_holds_up_no_other_and_goes_on_with_one(sim, end):
    jobs = Jobs()
    await jobs.line_up(sim, "cabd", parked=True)
    other = await sim.start(
        "b", entities=[Payout], store=STORE, seeds=[jobs.node.address]
    )
    await sim.converged()
    await getattr(sim, end)("a")
    await trio.sleep(20)
    payout = other.entity(Payout, "x").within(1)
    await payout.post(Payout.send)
    await payout.result(Payout.send)
    assert set(jobs.line()) >= {*"abcd"}
    await sim.restart("a")
    assert (await jobs.drain(poller.POLL + 3)).replace("k", "") == "cabd"


async def parked_behind_a_rate(sim, count, hosts="", **options):
    jobs = Jobs(is_saga=False, **options)
    jobs.limit, jobs.held = DAILY, set()
    await jobs.start(sim)
    for name in hosts:
        await sim.start(
            name, entities=[jobs.cls], store=STORE, seeds=[jobs.node.address]
        )
    for key in range(count):
        await jobs.call("begin", key=str(key))
    await until(lambda: len(jobs.parked_keys()) == count)
    return jobs


@pytest.mark.parametrize("change", ["removed", "renamed", "removed with its step"])
@pytest.mark.parametrize("hosts", ["", "bc"])
@once
async def test_all_steps_go_on_after_their_limit_is_gone(
    sim, monkeypatch, change, hosts
):
    async def other_step(entity, run):
        await run.step("t", jobs.act, entity.key)

    monkeypatch.setattr(poller, "PAGE", 4)
    # The entities move back when the host returns. Without a grace, that would cancel
    # the tries that have just begun on the others, and repeat them.
    jobs = await parked_behind_a_rate(sim, 18, hosts, grace=1)
    jobs.limit = Limit("fast", concurrency=3) if change == "renamed" else None
    jobs.script = other_step if "step" in change else jobs.step
    await sim.stop("a")
    await sim.restart("a")
    await jobs.drain(20)
    assert sorted(jobs.calls) == sorted([*map(str, range(18)), "k"])


@once
async def test_a_thousand_steps_go_on_after_their_limit_is_gone(sim):
    jobs = await parked_behind_a_rate(sim, 1000)
    jobs.limit = None
    await jobs.kill()
    await until(lambda: len(set(jobs.calls)) == 1001, 30)


@once
async def test_a_change_of_hosts_wakes_only_the_ends_of_an_unchanged_queue(sim):
    jobs = await parked_behind_a_rate(sim, 6)
    jobs.attempts.clear()
    await jobs.kill()
    await trio.sleep(30)
    assert (len(jobs.attempts), jobs.calls) == (2, ["k"])


class Tenant(Jobs):
    """Each step has the rate in its key, or else that of the code. `old` ones always fail."""

    def __init__(self):
        super().__init__(is_saga=False)
        self.rate, self.starts, self.held = 1, [], set()

    async def step(self, entity, run):
        rate = int(entity.key.partition("@")[2] or self.rate)
        await run.step("s", self.send, entity.key, limit=Limit("x", rate=(rate, 3)))

    async def send(self, key: str) -> None:
        self.starts.append(self.sim.now)
        if key.startswith("old"):
            raise RetryAfter(IDLE * 2)

    async def begin(self, *keys):
        for key in keys:
            await self.call("begin", key=key)

    def stored_rate(self):
        return self.store.execute("select rate from ck_limit")[0][0]


@Promise("limit-caps-all-hosts")
@pytest.mark.parametrize("seed", range(4))
@once
async def test_no_older_step_brings_its_numbers_back(sim, seed):
    jobs, rng = Tenant(), Random(seed)
    await jobs.start(sim, begins=False)
    await jobs.begin(*(f"old{n}@50" for n in range(rng.randint(1, 3))))
    await jobs.begin(*(f"parked{n}@2" for n in range(rng.choice((0, 6)))))
    await trio.sleep(rng.uniform(0.1, 2))
    await jobs.begin(*(f"{n}@1" for n in range(16)))
    await trio.sleep(0.1)
    jobs.starts.clear()
    await trio.sleep(rng.uniform(5, 15))
    if seed % 2:
        await jobs.kill()
    await trio.sleep(25)
    assert len(jobs.starts) > 6
    assert (
        max(Counter(int(at) for at in jobs.starts).values()) == jobs.stored_rate() == 1
    )


@Promise("limit-caps-all-hosts")
@pytest.mark.parametrize("restarts", [False, True])
@once
async def test_a_change_and_its_rollback_take_effect_without_a_new_step(sim, restarts):
    jobs = Tenant()
    await jobs.start(sim, begins=False)
    await jobs.begin(*map(str, range(30)))
    await trio.sleep(IDLE * 3)
    for jobs.rate in 2, 1:
        if restarts:
            await jobs.kill()
        await until(lambda: jobs.stored_rate() == jobs.rate, 8)
        await trio.sleep(4)


@Promise("limit-caps-all-hosts")
@once
async def test_the_last_step_of_a_former_release_does_not_keep_its_numbers(sim):
    jobs = Tenant()
    await jobs.start(sim, begins=False)
    await jobs.begin(*map(str, range(30)))
    await jobs.begin("late@2")
    await jobs.call("cancel", key="late@2")
    await trio.sleep(IDLE * 3)
    assert jobs.stored_rate() == 2
    await jobs.kill()
    await until(lambda: jobs.stored_rate() == 1, 2 * poller.POLL + 2)


@Promise("old-data-opens")
@once
async def test_any_step_replaces_the_numbers_that_release_0_4_0_has_stored(sim):
    jobs = Tenant()
    await jobs.start(sim, begins=False)
    await jobs.begin(*"abcdefgh")
    await trio.sleep(IDLE * 3)
    jobs.store.execute(
        "update ck_limit set rate = 2, data = json_remove(data, '$[5]', '$[4]')"
    )
    await until(lambda: jobs.stored_rate() == 1, 4)
