"""Scripts of queued runs that await each other."""

import asyncio  # noqa: TID251 - sagas on asyncio race, too

import trio

from tests.durable.runs.accounts import pay

ONE_PASS = [("ann", "credit")]
RECORDS = "select 1 from ck_task"


def race(loop, *scripts):
    """Return a script that cancels the other scripts when the first has ended."""

    async def on_trio(*args):
        async def branch(script):
            await script(*args)
            nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for script in scripts:
                nursery.start_soon(branch, script)

    async def on_asyncio(*args):
        async with asyncio.TaskGroup() as group:
            branches = [group.create_task(script(*args)) for script in scripts]
            await asyncio.wait(branches, return_when=asyncio.FIRST_COMPLETED)
            for branch in branches:
                branch.cancel()

    return on_trio if loop == "trio" else on_asyncio


def timers(*pauses):
    async def sleep(account, run, other):
        for n, seconds in enumerate(pauses):
            await run.sleep(f"timer {n}", seconds)

    return sleep


def in_child(task, script, **options):
    async def parent(account, run, other):
        await account.child(run, task, script, other=other, **options)

    return parent


async def pay_finally(account, run, other):
    await run.sleep("bank", 1)
    await account.child(run, "book", "credit", at=other, final=True)


async def pay_late(account, run, other):
    await run.sleep("late", 20)
    await pay(account, run, other)
