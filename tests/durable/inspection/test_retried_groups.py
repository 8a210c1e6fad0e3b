"""A failing task stays in its error's group, and a hint's command acts on what was shown."""

import random
import re
import shlex
from collections import Counter
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from clusterkit import DurableEntity, Limit, RetryAfter, saga
from clusterkit.cli.output.tables import Style
from clusterkit.cli.output.tasks import tasks_text
from clusterkit.cli.parsing.parser import parse_line
from clusterkit.cli.tasks.dispatch import carry_out_tasks
from clusterkit.errors import Rejected
from clusterkit.testing import simulated

from .batches import groups, send, tasks
from .repairs import hosts, request

BANK = Limit("bank", concurrency=1)
FAILING = "slow", "paused", "limited", "held", "stuck"
HEALTHY = "first", "asleep", "mended"
TRIES, ENDS = Counter(), set()


class Payout(DurableEntity[None], kind="payments"):
    @saga(public=True, grace=0.1)
    async def fan(self, run, keys: list[str]) -> None:
        async def child(key):
            await run.child(key, self.node.entity(Payout, key), Payout.send)

        async with trio.open_nursery() as nursery:
            for key in keys:
                nursery.start_soon(child, key)

    @saga(public=True, undo=False, grace=0.1)
    async def send(self, run) -> None:
        how = self.key.partition("-")[0]
        await run.step("prepare", self.prepare)
        if how in ("stuck", "mended") and not (how == "mended" and TRIES[self.key]):
            TRIES[self.key] += 1
            await trio.sleep(4)
            raise NameError
        await run.step("pay", self.pay, how, limit=BANK if how == "limited" else None)
        await run.sleep("rest", 86_400)

    @send.ended
    def ended(self, run) -> None:
        ENDS.add(self.key)

    async def prepare(self) -> None: ...

    async def pay(self, how: str) -> int:
        await trio.sleep({"first": 1e4, "mended": 1e4, "asleep": 0}.get(how, 3))
        if how in ("held", "asleep"):
            return object() if how == "held" else 1
        raise {"slow": RetryAfter(1), "paused": RetryAfter(900)}.get(how, OSError())


@pytest.mark.parametrize("way", ["--failed", "--of", "--parent", "--active", "page"])
@simulated(seeds=[0])
async def test_a_cancel_ends_exactly_the_tasks_of_its_group(sim, monkeypatch, way):
    monkeypatch.setattr("clusterkit.inspection.tasks.groups.MOST_NAMED", 100)
    rng = random.Random(f"{sim.seed}{way}")
    TRIES.clear()
    ENDS.clear()
    web = (await hosts(sim, "ab", [Payout]))[0]
    keys = [f"{how}-{n}" for how in FAILING + HEALTHY for n in range(rng.randint(1, 3))]
    for key in rng.sample(keys, len(keys)):
        await web.entity(Payout, f"parent{key}").post(Payout.fan, [key])
        await trio.sleep(rng.random())
    await trio.sleep(20)

    async def failing():
        rows = await groups(web, failed=True)
        return {r["group"]: {e["entity"] for e in r["entities"]} for r in rows}

    await tasks(web, "retry", of="payments")
    await trio.sleep(6)
    before = await failing()
    assert set().union(*before.values()) == {
        f"payments/{key}" for key in keys if key.startswith(FAILING)
    }
    for _ in range(4):
        await tasks(web, "retry", group=rng.choice(sorted(before)))
        assert await failing() == before
        await trio.sleep(3 * rng.random())

    for group in rng.sample(sorted(before), len(before)):
        await tasks(web, "retry", group=group)
        ENDS.clear()
        if way == "page":
            ask = partial(request, web, name="payments/", group=group)
            named = [[t["key"], t["id"]] for t in (await ask("group_tasks"))["rows"]]
            await ask("repair_group", action="cancel", tasks=named)
            shown = before[group]
        else:
            entity = min(before[group])
            parent = entity.replace("/", "/parent")
            options = {"--of": [entity], "--parent": [parent]}.get(way, [])
            values = parse_line(["tasks", "groups", way, *options]).values
            run = partial(carry_out_tasks, partial(send, web))
            output = SimpleNamespace(as_json=False, note=print)
            data = await run(values, output)
            [row] = [row for row in data["groups"] if row["group"] == group]
            shown = {each["entity"] for each in row["entities"]}
            hint = re.search("`(tasks cancel .*?)`", tasks_text(data, Style()))[1]
            await run(parse_line(shlex.split(hint.replace("ID", group))).values, output)
        await trio.sleep(5)  # a cancel may replay a saga, with its sleep of 4 s
        assert {f"payments/{key}" for key in ENDS} == shown


@simulated(seeds=[0])
async def test_a_cancel_tells_of_the_tasks_that_it_misses(sim, capsys):
    web = (await hosts(sim, "a", [Payout]))[0]
    for key in "limited-0", "limited-1", "limited-2":
        await web.entity(Payout, key).post(Payout.send)
    await trio.sleep(13.5)
    [row] = await groups(web, waits_for="bank")
    done = await tasks(web, "cancel", group=row["group"], waits_for="bank")
    assert 0 < done["changed"] < 3
    assert f"leaves out now: {3 - done['changed']}" in capsys.readouterr().err

    await web.entity(Payout, "slow-0").post(Payout.send)
    await trio.sleep(1)
    [row] = await groups(web, of="payments/slow-0")
    with pytest.raises(Rejected, match="1 not, the first because it has left"):
        await tasks(
            web, "cancel", group=row["group"], before_change=partial(trio.sleep, 3)
        )
