"""Sagas after public reports on other queues. Each names its report on github.com."""

import asyncio  # noqa: TID251
import threading
import time
from collections import Counter
from contextlib import suppress
from typing import Any

import anyio

from clusterkit import Limit, Rejected, RetryAfter, StepFailed

REPORTS = {}
DAY = 86_400


def report(address, expected):
    def add(script):
        REPORTS[script.__name__] = address, expected, script
        return script

    return add


class Service:
    """What the steps of one saga call. It outlasts the hosts."""

    def __init__(self):
        self.calls, self.times, self.running, self.most = Counter(), [], 0, 0

    async def echo(self, value: Any, seconds: float = 0.02) -> Any:
        self.calls[value] += 1
        self.running += 1
        self.most = max(self.most, self.running)
        try:
            await asyncio.sleep(seconds)
        finally:
            self.running -= 1
        return value

    async def fail_twice(self, error: type) -> int:
        self.times.append(time.monotonic())
        if len(self.times) < 3:
            raise error(0)
        return len(self.times)

    async def reach(self, running: int) -> None:
        while self.running != running:
            await asyncio.sleep(0.01)


# The children. `s` has the `run`, the `service`, a limit `one`, and `child`.


async def limited(s, value, seconds=0.02):
    return await s.run.step(f"s{value}", s.service.echo, value, seconds, limit=s.one)


async def rejecting(s, running=0):
    await s.run.step("wait", s.service.reach, running)
    raise Rejected("no")


async def retrying(s):
    return await s.run.step("s", s.service.fail_twice, RetryAfter)


async def tree(s, shape):
    if isinstance(shape, int):
        return shape
    return sum(
        await asyncio.gather(*(s.child(n, tree, x) for n, x in enumerate(shape)))
    )


async def buggy(s, bug):
    value = await s.run.step("s", s.service.echo, bug)
    if s.is_broken:
        s.wait_for_deploy()
        if bug == "result":
            return object()
        raise {"name": NameError, "cancel": asyncio.CancelledError}[bug]
    return value


@report("celery/celery/issues/4401", 10)
async def nested_fan_outs(s):
    return await tree(s, [[1, 2], [3, 4]])


@report("celery/celery/issues/3756", 1)
async def empty_fan_out(s):
    return await tree(s, [[], [1]])


@report("celery/celery/issues/1401", [1, 3])
async def retried_child(s):
    return await asyncio.gather(s.child(0, tree, 1), s.child(1, retrying))


@report("celery/celery/issues/4349", 2)
async def retries_use_the_rate(s):
    rate = Limit("daily", rate=(2, DAY))
    step = s.run.step("s", s.service.fail_twice, RetryAfter, limit=rate)
    task = asyncio.create_task(step)

    async def two_tries() -> None:
        while len(s.service.times) < 2:
            await asyncio.sleep(0.01)

    await s.run.step("tries", two_tries)
    await s.run.sleep("more", 1)
    task.cancel()
    return len(s.service.times)


@report("celery/celery/issues/7900", "last")
async def cancelled_steps_use_no_rate(s):
    s.one = Limit("two a day", concurrency=1, rate=(2, DAY))
    first = asyncio.create_task(limited(s, "first", DAY))
    await s.run.step("held", s.service.reach, 1)
    with suppress(TimeoutError):
        async with s.run.timeout("patience", 0.3):
            await asyncio.gather(*(limited(s, n) for n in range(5)))
    first.cancel()
    return await limited(s, "last")


@report("celery/celery/issues/9674", ["Rejected", "int"])
async def failure_deep_in_a_fan_out(s):
    children = s.child(0, middle), s.child(1, tree, 1)
    ends = await asyncio.gather(*children, return_exceptions=True)
    return [type(end).__name__ for end in ends]


async def middle(s):
    async with asyncio.TaskGroup() as group:
        for n in range(2):
            group.create_task(s.child(n, rejecting))


@report("dbos-inc/dbos-transact-py/issues/688", [3, 2, 1])
async def gathered_steps(s):
    steps = (s.run.step(f"s{n}", s.service.echo, n, n / 20) for n in (3, 2, 1))
    return await asyncio.gather(*steps)


@report("dbos-inc/dbos-transact-py/issues/452", [0, 1, 2, 3, 4, 5])
async def children_as_completed(s):
    ends = []
    for end in asyncio.as_completed([s.child(n, tree, n) for n in range(6)]):
        ends.append(await s.run.step(f"r{len(ends)}", s.service.echo, await end))
    return sorted(ends)


@report("dbos-inc/dbos-transact-py/issues/551", [0, 1, 2, 3, 4, 5])
async def sliding_window(s):
    pending, ends = set(), []
    for n in range(6):
        pending.add(asyncio.create_task(s.child(n, tree, n)))
        while len(pending) > (2 if n < 5 else 0):
            done, pending = await asyncio.wait(pending, return_when="FIRST_COMPLETED")
            for end in sorted(task.result() for task in done):
                ends += [await s.run.step(f"r{end}", s.service.echo, end)]
    return sorted(ends)


@report("dbos-inc/dbos-transact-py/issues/260", "mended")
async def deploy_between_tries(s):
    def act() -> str:
        if s.is_broken:
            s.wait_for_deploy()
            raise NameError
        return "mended"

    return await s.run.step("s", act, limit=s.one)


@report("dbos-inc/dbos-transact-py/issues/804", ["name", "cancel", "result"])
async def deploy_with_stuck_children(s):
    bugs = "name", "cancel", "result"
    return await asyncio.gather(*(s.child(bug, buggy, bug) for bug in bugs))


@report("dbos-inc/dbos-transact-ts/pull/1272", 1)
async def keys_share_the_slots_of_a_host(s):
    limit = Limit("host", per_host=1, per_key=2)
    step, echo = s.run.step, s.service.echo
    await asyncio.gather(
        *(step(f"s{n}", echo, n, limit=limit[n % 2]) for n in range(6))
    )
    return s.service.most


@report("dbos-inc/dbos-transact-ts/issues/1302", "small")
async def backlog_of_another_key(s):
    limit = Limit("fair", concurrency=2, per_key=1)
    step, echo = s.run.step, s.service.echo
    many = asyncio.gather(
        *(step(f"s{n}", echo, n, DAY, limit=limit[0]) for n in range(30))
    )
    small = await step("small", echo, "small", limit=limit[1])
    many.cancel()
    with suppress(asyncio.CancelledError):
        await many
    return small


@report("hatchet-dev/hatchet/pull/4945", [0, 1, 2])
async def parent_and_child_share_a_limit(s):
    return [await limited(s, 0), await s.child(0, limited, 1), await limited(s, 2)]


@report("hatchet-dev/hatchet/issues/4900", "new")
async def replaced_in_its_backoff(s):
    def old() -> None:
        raise RetryAfter(DAY)

    with suppress(TimeoutError):
        async with s.run.timeout("patience", 0.5):
            await s.run.step("old", old, limit=s.one)
    return await limited(s, "new")


@report("hatchet-dev/hatchet/issues/1996", "free")
async def all_children_cancelled(s):
    tasks = [asyncio.create_task(s.child(n, limited, n, DAY)) for n in range(3)]
    await s.run.step("held", s.service.reach, 1)
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    return await limited(s, "free")


@report("inngest/inngest-py/issues/179", 1)
async def children_keep_their_limit(s):
    await asyncio.gather(*(s.child(n, limited, n) for n in range(8)))
    return s.service.most


@report("inngest/inngest/issues/372", [0, 1, 2])
async def deploy_raises_a_rate(s):
    s.one = Limit("raised", rate=(1, DAY if s.is_broken else 0.1))
    first = await limited(s, 0)
    s.wait_for_deploy()
    return [first, *await asyncio.gather(limited(s, 1), limited(s, 2))]


@report("inngest/inngest/issues/2263", [0, 1, 2])
async def semaphore_around_a_wait(s):
    lines = asyncio.Semaphore(1)

    async def phone(n):
        async with lines:
            await s.run.step(f"dial {n}", s.service.echo, n)
            await s.run.sleep(f"talk {n}", 0.1)

    await asyncio.gather(*map(phone, range(3)))
    return [*s.service.calls]


@report("oban-bg/oban/issues/712", [0, 1])
async def endless_step_of_a_bad_deploy(s):
    async def act(n: int) -> int:
        s.wait_for_deploy()
        await asyncio.sleep(DAY * s.is_broken)
        return n

    return await asyncio.gather(
        *(s.run.step(f"s{n}", act, n, limit=s.one) for n in (0, 1))
    )


@report("oban-bg/oban/issues/1210", ["TimeoutError", "next"])
async def thread_past_its_timeout(s):
    release = threading.Event()

    async def act() -> None:
        await asyncio.to_thread(release.wait, 60)

    try:
        await s.run.step("slow", act, limit=s.one, timeout=0.1, tries=1)
    except StepFailed as error:
        release.set()
        return [error.type, await limited(s, "next")]


@report("oban-bg/oban/issues/364", 3)
async def step_that_a_library_cancels(s):
    return await s.run.step(
        "s", s.service.fail_twice, asyncio.CancelledError, limit=s.one
    )


@report("temporalio/sdk-python/issues/1020", "undone")
async def failed_child_in_a_task_group(s):
    try:
        async with asyncio.TaskGroup() as group:
            group.create_task(s.child(0, limited, 0, DAY))
            group.create_task(s.child(1, rejecting, 1))
    except* Rejected:
        end = await limited(s, "undone")
    return end


@report("temporalio/sdk-python/issues/1504", 1)
async def shielded_child(s):
    child = asyncio.create_task(s.child(0, limited, 1, 1))
    try:
        async with s.run.timeout("patience", 0.1):
            return await asyncio.shield(child)
    except TimeoutError:
        await s.run.step("warn", s.service.echo, "late")
        return await child


@report("temporalio/sdk-python/issues/699", 1)
async def race_of_children(s):
    children = s.child(0, limited, 0, DAY), s.child(1, tree, 1)
    tasks = [*map(asyncio.create_task, children)]
    [winner], [loser] = await asyncio.wait(tasks, return_when="FIRST_COMPLETED")
    loser.cancel()
    return await limited(s, winner.result())


@report("temporalio/sdk-python/issues/429", [0, 1, 2, 3])
async def chains_in_a_set(s):
    async def chain(n):
        return (
            await s.run.step(f"then {n}", s.service.echo, await limited(s, n) + 10) - 10
        )

    return sorted([await end for end in asyncio.as_completed([*map(chain, range(4))])])


@report("temporalio/sdk-python/issues/700", "free")
async def cancel_scope_around_a_child(s):
    async with anyio.create_task_group() as group:
        group.start_soon(s.child, 0, limited, 0, DAY)
        await s.run.step("held", s.service.reach, 1)
        group.cancel_scope.cancel()
    return await limited(s, "free")


@report("temporalio/sdk-python/issues/150", ["kept", "undo"])
async def sibling_of_a_failed_step(s):
    def refuse() -> None:
        raise Rejected

    with suppress(Rejected):
        await asyncio.gather(limited(s, "kept", 0.3), s.run.step("no", refuse))
    await s.run.step("undo", s.service.echo, "undo")
    return [*s.service.calls]
