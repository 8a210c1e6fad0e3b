"""A branch cleans up when a sibling fails, when it loses a race, and when it is left behind."""

import asyncio  # noqa: TID251
from contextlib import suppress
from functools import partial
from itertools import count

import pytest
import trio

from clusterkit import Rejected
from clusterkit.sagas.cleanup import shields
from clusterkit.sagas.concurrency import pacing
from tests.durable.tasks.rentals import Rental, beside
from tests.durable.tasks.sagas import DAY, events, on_both_loops, once
from tests.promises import Promise

GROUPS = ["trio", "group", "each on trio", "each", "body on trio", "body"]
RACES = ["race on trio", "race"]
LEFT = ["gather", "left"]


def loop_of(form):
    return "trio" if "trio" in form else "asyncio"


def group_of(loop):
    return "trio" if loop == "trio" else "group"


async def race(form, loser, winner):
    if form == "race on trio":
        async with trio.open_nursery() as nursery:
            nursery.start_soon(loser)
            await winner()
            nursery.cancel_scope.cancel()
        return
    branch = asyncio.create_task(loser())
    await winner()
    if form == "race":
        branch.cancel()
        await asyncio.wait([branch])


def cancelled_in(form, scene):
    """Return a script in which the branch `scene` is cancelled after 15 seconds."""

    async def script(film, run):
        async def fail():
            await run.sleep("render", 15)
            raise Rejected

        good = partial(scene, film, run)
        try:
            if form in (*RACES, "left"):
                await race(form, good, partial(run.sleep, "render", 15))
            elif form.startswith("each"):
                await run.each("scenes", [0, 1], lambda n: [good, fail][n]())
            elif form == "body":
                async with asyncio.TaskGroup() as group:
                    group.create_task(fail())
                    await good()
            elif form == "body on trio":
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(fail)
                    await good()
            else:
                await beside(form, lambda work: work(), [good, fail])
        except* Rejected:
            pass
        if form not in LEFT:
            await film.do(run, "report")
            await run.sleep("end", 20)

    return script


def rental_of(sim, form, scene, **options):
    return Rental(sim, cancelled_in(form, scene), loop_of(form), **options)


def ending(form):
    return ["hook done"] if form in LEFT else ["report", "hook done"]


def skipped(caplog):
    return [event.fields.get("step") for event in events(caplog, "undo_skipped")]


async def render(film, run):
    try:
        await film.do(run, "work")
    finally:
        await film.do(run, "save")
        await run.sleep("cool", 30)
        async with run.timeout("asking", DAY):
            await run.update("note", lambda: None)
        await run.until("idle", lambda: False, timeout=10)
        await film.do(run, "remove")
    await film.child(run, "bill")


@Promise("branch-cleans-up")
@pytest.mark.parametrize("form", GROUPS + RACES + LEFT)
@pytest.mark.parametrize("place", ["work", "save"])
@pytest.mark.parametrize("undo", [False, True])
@once
async def test_the_whole_block_runs(sim, form, place, undo, caplog):
    rental = rental_of(sim, form, render, undo=undo)
    rental.troubles[place] = 20
    await rental.begin()
    assert await rental.end() == ["work", "save", "remove", *ending(form)]
    assert rental.calls.count("save") == 1
    assert not skipped(caplog)


@Promise("branch-cleans-up")
@pytest.mark.parametrize("form", ["trio", "group", "each", "body", "gather"])
@pytest.mark.parametrize("seconds", [5.001, 7, 25, 55])
@once
async def test_the_block_outlasts_its_host(sim, form, seconds):
    rental = rental_of(sim, form, render)
    rental.troubles["save"] = 20
    await rental.begin()
    await trio.sleep(seconds)
    await rental.replace_host("crash")
    assert await rental.end() == ["work", "save", "remove", *ending(form)]


@Promise("branch-cleans-up")
@pytest.mark.parametrize("form", ["trio", "group", "each on trio", "gather"])
@once
async def test_only_the_first_handler_of_a_cancellation_cleans_up(sim, form):
    async def scene(film, run):
        for name in "ab" if form in LEFT or "trio" in form else "a":
            try:
                await run.sleep(f"rest {name}", DAY)
            except BaseException:
                await film.do(run, f"remove {name}")
                await film.do(run, f"confirm {name}")

    rental = rental_of(sim, form, scene)
    await rental.begin()
    assert await rental.end() == ["remove a", "confirm a", *ending(form)]


@pytest.mark.parametrize("form", ["trio", "group", "gather"])
@pytest.mark.parametrize("place", ["work", "save", "remove a"])
@once
async def test_the_branches_of_the_block_finish_their_steps(sim, form, place):
    async def scene(film, run):
        try:
            await film.do(run, "work")
        finally:
            await film.do(run, "save")
            await beside(form, lambda name: film.do(run, f"remove {name}"), "ab")

    rental = rental_of(sim, form, scene)
    rental.troubles = {"remove b": 30, place: 20}
    await rental.begin()
    await trio.sleep(15)
    assert sorted(rental.seen) == ["remove a", "remove b", "save", "work"]
    assert (await rental.end())[4:] == ending(form)


@Promise("branch-cleans-up")
@pytest.mark.parametrize("form", ["trio", "group", "each", "body", "race on trio"])
@pytest.mark.parametrize("block", ["around", "inside", "inside, uncaught"])
@once
async def test_a_deadline_ends_the_wait(sim, form, block, caplog):
    async def around(film, run):
        with suppress(TimeoutError):
            async with run.timeout("all", 40):
                await render(film, run)

    async def inside(film, run):
        try:
            await film.do(run, "work")
        finally:
            with suppress(TimeoutError if block == "inside" else ()):
                async with run.timeout("saving", 40):
                    await film.do(run, "save")
            await film.do(run, "remove")
        await film.do(run, "bill")

    rental = rental_of(sim, form, around if block == "around" else inside)
    rental.troubles["save"] = OSError()
    await rental.begin()
    await trio.sleep(29)
    assert rental.seen == ["work", "save"]
    rest = ["remove"] * (block == "inside") + ending(form)
    if block == "inside, uncaught" and form != "each":  # that raises only one error
        rest = ["hook failed"]
    assert (await rental.end())[2:] == rest
    assert [name.split("/")[-1] for name in skipped(caplog)] == ["save"]


@on_both_loops
@once
async def test_a_deadline_around_the_group_ends_the_wait(sim, loop, caplog):
    async def script(film, run):
        with suppress(TimeoutError):
            async with run.timeout("all", 40):
                await cancelled_in(group_of(loop), render)(film, run)
        await run.sleep("rest", 20)

    rental = Rental(sim, script, loop)
    rental.troubles["save"] = DAY
    await rental.begin()
    assert await rental.end() == ["work", "save", "hook done"]
    assert skipped(caplog) == ["save"]


@Promise("branch-cleans-up")
@on_both_loops
@pytest.mark.parametrize("step", ["save", "cool"])
@pytest.mark.parametrize("undo", [False, True])
@once
async def test_an_operator_ends_the_wait(sim, loop, step, undo, caplog):
    async def script(film, run):
        try:
            await cancelled_in(group_of(loop), render)(film, run)
        finally:
            await film.do(run, "outer")

    rental = Rental(sim, script, loop, undo=undo)
    rental.troubles[step] = DAY
    await rental.begin()
    await trio.sleep(15)
    assert await rental.cancel_as_operator()
    assert await rental.end() == ["work", "save", "outer", "hook cancelled"]
    assert skipped(caplog) == [step]


@on_both_loops
@pytest.mark.parametrize("is_caught", [False, True])
@once
async def test_a_handlers_cancel_lets_the_block_go_on(sim, loop, is_caught, caplog):
    async def script(film, run):
        async def scene(name):
            if name == "a":
                await render(film, run)
            await run.sleep("render", 15)
            raise Rejected

        with suppress(BaseExceptionGroup if is_caught else ()):
            await beside(group_of(loop), scene, "ab")

    rental = Rental(sim, script, loop)
    rental.troubles["save"] = 40
    await rental.begin()
    await trio.sleep(15)
    await rental.cancel()
    assert await rental.end() == ["work", "save", "remove", "hook cancelled"]
    assert not skipped(caplog)


@pytest.mark.parametrize("form", ["trio", "group", "race", "gather"])
@pytest.mark.parametrize("save", [0, 20], ids=["under way", "later"])
@once
async def test_a_wait_without_a_deadline_is_interrupted(sim, form, save, caplog):
    async def scene(film, run):
        try:
            await film.do(run, "work")
        finally:
            await film.do(run, "save")
            await run.until("the sibling is done", lambda: False)
            await film.do(run, "remove")

    rental = rental_of(sim, form, scene)
    rental.troubles["save"] = save
    await rental.begin()
    assert await rental.end() == ["work", "save", *ending(form)]
    assert skipped(caplog) == ["the sibling is done"]


@pytest.mark.parametrize("form", ["trio", "group", "gather"])
@pytest.mark.parametrize("rounds", [3, 999])
@once
async def test_a_block_that_polls_for_ever_is_interrupted(
    sim, form, rounds, caplog, monkeypatch
):
    async def scene(film, run):
        try:
            await film.do(run, "work")
        finally:
            for number in range(rounds):
                await run.sleep(f"poll {number}", 10)
            await film.do(run, "remove")

    monkeypatch.setattr(shields, "MAX_WAITS", 3)
    rental = rental_of(sim, form, scene)
    await rental.begin()
    rest, logged = (["remove"], []) if rounds == 3 else ([], ["poll 3"])
    assert await rental.end() == ["work", *rest, *ending(form)]
    assert skipped(caplog) == logged


@once
async def test_a_replay_interrupts_the_endless_wait_of_a_left_branch(sim, caplog):
    async def script(film, run):
        async def scene(name):
            try:
                await run.sleep(f"rest {name}", DAY)
            finally:
                await run.until(name, lambda: False, timeout={"b": 60}.get(name))
                await film.do(run, "remove")

        await cancelled_in("gather", lambda *_: beside("gather", scene, "ab"))(
            film, run
        )

    rental = Rental(sim, script)
    await rental.begin()
    await trio.sleep(20)
    await rental.replace_host("crash")
    assert await rental.end() == ["remove", "hook done"]
    assert not events(caplog, "task_stuck")


@pytest.mark.parametrize("form", ["trio", "group"])
@once
async def test_a_race_inside_a_cancelled_block_ends(sim, form, caplog):
    async def scene(film, run):
        save, limit = partial(film.do, run, "save"), partial(run.sleep, "limit", 30)
        try:
            await film.do(run, "work")
        finally:
            if form == "trio":
                await race("race on trio", save, limit)
            else:
                racers = [asyncio.create_task(work()) for work in (save, limit)]
                await asyncio.wait(racers, return_when=asyncio.FIRST_COMPLETED)
                racers[0].cancel()

    rental = rental_of(sim, form, scene)
    rental.troubles["save"] = OSError()
    await rental.begin()
    assert await rental.end() == ["work", "save", *ending(form)]
    assert "save" in skipped(caplog)


@once
async def test_a_branch_that_a_block_leaves_behind_does_not_delay_the_end(sim, caplog):
    async def script(film, run):
        async def heartbeat():
            for number in count():
                await run.sleep(f"pause {number}", DAY)

        try:
            await film.do(run, "work")
        finally:
            branches.append(asyncio.create_task(heartbeat()))
            await run.sleep("cool", 20)

    branches, rental = [], Rental(sim, script)
    await rental.begin()
    assert await rental.end() == ["work", "hook done"]
    assert not skipped(caplog)


@pytest.mark.parametrize(
    ("form", "gap", "place"),
    [
        ("trio", "event", "work"),
        ("trio", "event", "save"),
        ("body on trio", "event", "save"),
        ("group", "event", "save"),
        ("gather", "event", "work"),
        ("group", "join", "save"),
        ("group", "join", "remove a"),
    ],
)
@once
async def test_a_block_that_is_cut_between_its_steps_is_logged(
    sim, form, gap, place, caplog
):
    async def scene(film, run):
        try:
            await film.do(run, "work")
        finally:
            if place != "work":
                await film.do(run, "save")
            if gap == "join":
                await beside(form, lambda name: film.do(run, f"remove {name}"), "a")
            else:
                await (trio if "trio" in form else asyncio).Event().wait()
            await film.do(run, "confirm")

    rental = rental_of(sim, form, scene)
    rental.troubles[place] = 20
    await rental.begin()
    assert "confirm" not in await rental.end()
    assert events(caplog, "undo_skipped")


@once
async def test_a_wide_nursery_in_a_cancelled_block_runs_all_steps(sim, monkeypatch):
    async def scene(film, run):
        try:
            await run.sleep("rest", DAY)
        finally:
            await beside("trio", partial(film.do, run), "abcde")

    monkeypatch.setattr(pacing, "SLICE", 2)
    rental = rental_of(sim, "trio", scene)
    await rental.begin()
    assert sorted((await rental.end())[:-2]) == [*"abcde"]


@pytest.mark.parametrize("form", RACES)
@pytest.mark.parametrize("loser", ["step", "sleep"])
@once
async def test_a_race_inside_the_block_cancels_its_loser(sim, form, loser, caplog):
    async def script(film, run):
        lose = partial(film.do, run, "save")
        if loser == "sleep":
            lose = partial(run.sleep, "give up", DAY)

        async def win(nursery):
            await run.sleep("second", 15)
            nursery.cancel_scope.cancel()

        try:
            await film.do(run, "work")
        finally:
            await race(form, lose, partial(run.sleep, "first", 15))
            if form == "race on trio":
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(win, nursery)
                    await film.do(run, "hang")
            await film.do(run, "remove")

    rental = Rental(sim, script, loop_of(form))
    rental.troubles = {"save": DAY, "hang": DAY}
    await rental.begin()
    assert (await rental.end())[-2:] == ["remove", "hook done"]
    assert not skipped(caplog)


@once
async def test_a_branch_that_is_left_behind_is_cancelled_wherever_it_waits(sim):
    async def script(film, run):
        async def survivor():
            await cancelled_in("group", lambda *_: asyncio.sleep(0))(film, run)
            await run.sleep("rest", DAY)

        async def between_steps():
            try:
                await film.do(run, "rent")
                await asyncio.Event().wait()
            finally:
                await film.do(run, "remove")

        branches.extend(map(asyncio.create_task, [survivor(), between_steps()]))
        await run.sleep("wait", 50)

    branches, rental = [], Rental(sim, script)
    await rental.begin()
    assert await rental.end() == ["rent", "report", "remove", "hook done"]


@on_both_loops
@once
async def test_a_sure_bug_of_a_sibling_begins_no_cleanup(sim, loop):
    async def script(film, run):
        async def scene(name):
            if name == "b":
                await run.sleep("b", 1)
                if is_broken:
                    raise NameError
                return
            try:
                await run.sleep("rest", 100)
                await film.do(run, "work")
            finally:
                await film.do(run, "remove")

        await beside(group_of(loop), scene, "ab")

    rental, is_broken = Rental(sim, script, loop), True
    await rental.begin()
    assert rental.seen == []
    is_broken = False
    await rental.replace_host()
    await trio.sleep(900)
    assert rental.seen == ["work", "remove", "hook done"]


@once
async def test_a_failure_under_gather_lets_a_try_finish_but_begins_no_other(sim):
    async def script(film, run):
        places = asyncio.Semaphore(2)

        async def queued(number):
            async with places:
                await run.sleep(f"wait {number}", 5)
                await film.do(run, "work")

        async def book():
            await run.step("book", slowly)

        async def slowly():
            await asyncio.sleep(20)
            rental.calls.append("booked")

        async def fail():
            await run.sleep("check", 2)
            raise Rejected

        await asyncio.gather(fail(), book(), *map(queued, range(9)))

    rental = Rental(sim, script)
    await rental.begin()
    assert (await rental.end(), rental.calls) == (["hook failed"], ["booked"])


@Promise("cancel-runs-finally")
@once
async def test_a_cancelled_saga_waits_for_a_branch_on_its_way_to_a_cleanup(sim):
    async def script(film, run):
        async def scene():
            try:
                for number in range(40):
                    with suppress(BaseException):
                        await run.sleep(f"rest {number}", DAY)
            finally:
                await film.do(run, "remove")

        branches.append(asyncio.create_task(scene()))
        await run.sleep("wait", DAY)

    branches, rental = [], Rental(sim, script)
    await rental.begin()
    await rental.cancel()
    assert await rental.end() == ["remove", "hook cancelled"]


@on_both_loops
@once
async def test_an_older_branch_is_no_part_of_a_cleanup(sim, loop):
    """Its first step begins while its parent is under `finally`, and fails for ever."""

    async def script(film, run):
        is_due = (trio if loop == "trio" else asyncio).Event()

        async def watch():
            await is_due.wait()
            await film.do(run, "watch")

        async def fail():
            await run.sleep("doubt", 15)
            raise Rejected

        async def work(start):
            start(watch)
            start(fail)
            try:
                await film.do(run, "work")
            finally:
                is_due.set()
                await film.do(run, "save")

        if loop == "trio":
            async with trio.open_nursery() as nursery:
                await work(nursery.start_soon)
        else:
            async with asyncio.TaskGroup() as group:
                await work(lambda function: group.create_task(function()))

    rental = Rental(sim, script, loop)
    rental.troubles = {"watch": OSError(), "save": 20}
    await rental.begin()
    assert sorted(await rental.end()) == ["hook failed", "save", "watch", "work"]


@Promise("branch-cleans-up")
@once
async def test_items_that_fail_together_wait_for_the_branches_that_they_leave(sim):
    async def script(film, run):
        async def scene(number):
            try:
                await run.sleep("rest", DAY)
            finally:
                await film.do(run, f"save {number}")
                await film.do(run, f"remove {number}")

        async def item(number):
            branches.append(asyncio.create_task(scene(number)))
            await run.sleep("doubt", 1)
            raise Rejected

        await run.each("reels", range(2), item)

    branches, rental = [], Rental(sim, script)
    rental.troubles = {"save 1": 20}
    await rental.begin()
    assert (await rental.end())[-2:] == ["remove 1", "hook failed"]
