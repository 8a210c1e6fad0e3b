"""Plays one program twice: on one calm host, and on a drawn deployment, its *twin*.

    python -m tests.entities.twin.world FIRST [END]

It plays the seeds from `FIRST` to before `END`. With one seed, it shrinks a case that
fails, and tells its story.

| a seed draws | from |
|---|---|
| an entity or a pool, on trio or asyncio, with up to six features | `features.py` |
| the names of its keys, and ten requests | `schedule.py` |
| one to three hosts, with or without a store and seeds | `schedule.py` |
| one or two orderly events, such as a rolling restart | `deployment.py` |

No host crashes or is cut off. In both runs, each request must get its answer, and each
effect must come once and in time. The state and its other views must count just those
effects. Both runs must end with the same periodic work and offers.
"""

import logging
import sys
from contextlib import AsyncExitStack

import trio

import clusterkit
from clusterkit.testing import simulate
from tests.durable.world import play_seeds
from tests.entities.twin import judge
from tests.entities.twin.deployment import Deployment, address, host_name, plan, until
from tests.entities.twin.features import EXPIRY, FEATURES
from tests.entities.twin.outside import Outside
from tests.entities.twin.program import build
from tests.entities.twin.schedule import draw
from tests.entities.twin.shrinking import shrunk
from tests.entities.twin.users import Users


async def open_front_door(sim, case, stack):
    if case.caller == "member":
        return await sim.start("web")
    if case.caller == "client":
        nodes = [address(host_name(number)) for number in range(plan(case)[1])]
        client = clusterkit.create_client(
            "client", nodes=nodes, cookie="simulated", platform=sim.platform("client")
        )
        return await stack.enter_async_context(client)
    return None


async def wait_for_the_end(sim, case, outside):
    """Wait until each effect is overdue, and periodic work can be counted."""
    ends = [due.at for dues in outside.dues.values() for due in dues]
    ends += [last + judge.SETTLING for _, last in outside.pauses]
    if any(FEATURES[one.feature].then for one in case.script):
        ends.append(sim.now + EXPIRY)
    if judge.periodic(case):
        calm = max([sim.now, *(last + judge.SETTLING for _, last in outside.pauses)])
        ends.append(calm + judge.TAIL)
    await trio.sleep(max([sim.now, *ends]) - sim.now + 1)
    with trio.move_on_after(4 * judge.SETTLING):
        await until(lambda: not outside.lacks_effects())
    await trio.sleep(1)  # a saga records its step's effect afterwards


async def live_through(sim, case, outside):
    classes, options = build(case, outside)
    deployment = Deployment(sim, case, options, outside)
    if case.store and case.lag:
        sim.store(case.store).latency(case.lag)
    async with AsyncExitStack() as stack:
        if case.caller == "member":  # the hosts have it as a seed
            door = await open_front_door(sim, case, stack)
        await deployment.begin()
        if case.caller != "member":
            door = await open_front_door(sim, case, stack)
        users = Users(case, classes, deployment, outside, door)
        # A singleton may start, and move once, while the first hosts meet.
        await trio.sleep(1 + 2 * case.init * case.always)
        zero = trio.current_time()
        watchers = await stack.enter_async_context(trio.open_nursery())
        if "watch" in case.features and case.script:
            watchers.start_soon(users.watch, case.keys[case.script[0].key])
        async with trio.open_nursery() as nursery:
            nursery.start_soon(deployment.play, zero)
            for number, request in enumerate(case.script):
                nursery.start_soon(users.ask, number, request, zero)
        await wait_for_the_end(sim, case, outside)
        outside.closed_at = sim.now
        await trio.sleep(1.5)
        await users.look()
        watchers.cancel_scope.cancel()


def run(case, seed):
    """Return what the users of a case see."""
    seen = []

    async def main(sim):
        seen.append(Outside(sim))
        await live_through(sim, case, seen[0])

    try:
        simulate(main, seed=seed, limit=600)
    except* Exception as group:  # the judge reports it, with the story
        error = group
        while isinstance(error, ExceptionGroup):
            error = error.exceptions[0]
        seen[0].closed_at = None
        seen[0].surprises.append(("ended", repr(error)))
    return seen[0]


def compare(case, seed=0):
    """Return the violations of a case, and the story of the run that has them."""
    seen = calm = run(case.on_one_calm_host(), seed)
    violations = judge.violations_of(case, calm)
    if not violations:
        seen = run(case, seed)
        violations = judge.violations_of(case, seen) or judge.differences(
            case, calm, seen
        )
    where = "on one calm host" if seen is calm else "as deployed"
    return violations, "\n".join([str(case), where, *seen.story])


def play(seed, *, tells=False):
    """Return the violations of a seed, its counts, and a text that explains them."""
    case = draw(seed)
    violations, story = compare(case, seed)
    if violations and tells:
        kind = violations[0][0]
        case = shrunk(case, lambda less: kind in dict(compare(less, seed)[0]))
        violations, story = compare(case, seed)
    lines = story.splitlines()[: None if tells else 2]
    lines += [f"  {kind}: {text}" for kind, text in violations[:8]]
    return violations, {case.base: 1}, "\n".join(lines)


if __name__ == "__main__":
    logging.disable(logging.CRITICAL)
    seeds = list(map(int, sys.argv[1:]))
    sys.exit(play_seeds(lambda seed: play(seed, tells=len(seeds) == 1), *seeds))
