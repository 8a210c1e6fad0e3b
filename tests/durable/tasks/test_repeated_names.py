"""A saga may skip duplicates by catching the error of a repeated step name.

Such a repeat takes no time. A pause, even after thousands of repeats, would reorder branches,
or let a timeout expire outside of any step. A replay could then take another path.
"""

from contextlib import suppress
from functools import partial

import trio

from clusterkit.errors import ConfigError

from .sagas import Saga, on_both_loops, once


async def mail_each_once(saga, run, customers):
    for customer in customers:
        with suppress(ConfigError):
            await run.step(f"mail {customer}", saga.effect, customer)


async def end_after_a_restart(sim, saga):
    await saga.start(sim)
    await trio.sleep(5)
    await saga.kill()
    assert (await saga.end(within=120)).outcome == "done"


@on_both_loops
@once
async def test_thousands_of_duplicates_take_no_time(sim, loop):
    async def script(_, run):
        await mail_each_once(saga, run, "a" * 10_000 + "bc" * 1000)

    saga = Saga(script, loop, is_saga=True)
    await saga.start(sim)
    assert (await saga.end(within=2)).outcome == "done"
    assert saga.calls == [*"abc"]


@on_both_loops
@once
async def test_branches_that_skip_duplicates_survive_a_restart(sim, loop):
    async def script(_, run):
        mail = partial(mail_each_once, saga, run)
        parts = "a" * 2500 + "bc", "d" + "e" * 1251 + "f"
        async with run.timeout("all", 500):
            await saga.together(*(partial(mail, part) for part in parts))
        await run.sleep("pause", 20)
        await mail("gh")

    saga = Saga(script, loop, is_saga=True)
    await end_after_a_restart(sim, saga)
    assert sorted(saga.calls) == [*"abcdefgh"]


@once
async def test_duplicates_do_not_use_up_a_timeout(sim):
    async def script(_, run):
        try:
            async with run.timeout("mails", 0.2):
                await mail_each_once(saga, run, "a" * 21_000 + "b")
        except TimeoutError:
            await run.step("alert", saga.effect, "the operator")
        await run.sleep("pause", 20)

    saga = Saga(script, "asyncio", is_saga=True)
    await end_after_a_restart(sim, saga)
    assert saga.calls == [*"ab"]
