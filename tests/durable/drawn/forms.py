"""Interprets the tree of a run in one start of its method, as a user would write each form."""

from __future__ import annotations

import asyncio  # noqa: TID251
from functools import partial

import trio

from clusterkit import Limit, Rejected, StepFailed
from tests.promises import STRICT

from .journal import Sheet
from .programs import SLOTS, rest_before
from .signatures import values

FAILURES = (Rejected, StepFailed, TimeoutError)


def leaves(error):
    inner = getattr(error, "exceptions", None)
    return [leaf for one in inner for leaf in leaves(one)] if inner else [error]


async def _quietly(branch):
    try:
        await branch()
    except* FAILURES:
        pass  # the journal has it


class Exit:
    """A context manager that cleans up in its exit."""

    def __init__(self, clean_up):
        self.clean_up = clean_up

    async def __aenter__(self):
        pass

    async def __aexit__(self, *_):
        await self.clean_up()


class Forms:
    """Has a method for each form. A subclass adds those that depend on the loop."""

    def __init__(self, entity, run, name, arguments):
        self.entity, self.run, self.name, self.arguments = entity, run, name, arguments
        self.world, self.program = entity.world, entity.world.program
        self.kind = self.program.node(name).kind
        self.named = self.program.step_name
        self.note = partial(entity.note, run=name, start=next(self.world.starts))
        # A correction is a deploy, so it does not reach a start that is under way.
        self.corrected = {
            rule: {*names} for rule, names in self.world.corrected.items()
        }

    async def play(self, name, parts=None):
        """Run a node, and note how it ends. An implied block gets its `parts`."""
        if name in self.corrected["tail"]:
            await self.play(rest_before(name))
        node = self.program.node(name)
        parts = node.parts if parts is None else parts
        date = self.world.date_of(name) if node.is_dated else None
        self.note("reached", name, date)
        try:
            value = await getattr(self, node.form)(name, node, parts)
        except BaseException as error:
            failures = [isinstance(leaf, FAILURES) for leaf in leaves(error)]
            if all(failures):
                self.note("raised", name, type(error).__name__)
            else:
                self.note("cut", name, "failing" if any(failures) else None)
            raise
        self.note("returned", name, value)
        if node.raises and (node.form == "step" or value in (None, "expired")):
            raise Rejected(f"the program gives up after {name}")
        return value

    def branches(self, name, parts):
        return [partial(self.play, f"{name}.{part.id or 'added'}") for part in parts]

    # Verbs.

    async def step(self, name, node, _):
        options = {"tries": node.tries, "timeout": node.timeout}
        if node.limit:
            options["limit"] = Limit(node.limit, concurrency=SLOTS[node.limit])
        entity, release = self.entity, self.entity.release
        if node.undo:
            options["undo"] = getattr(entity, release.undos.split()[0])
        if node.final:
            options["final"] = True
        args = values(release.of_steps, {*self.arguments, ("price", release.price)})
        self.note("gives", name, tuple(args))
        if not node.changes:
            return await self.run.step(
                self.named(name), entity.act, name, *args, **options
            )
        sheet, marks = Sheet(), []
        function = entity.fill if node.changes == "returned" else entity.annotate
        if node.undo:  # which gets the step's arguments, but not those of its partial
            call = partial(function, sheet, marks), name
        else:
            call = function, sheet, marks, name
        try:
            result = await self.run.step(self.named(name), *call, *args, **options)
        finally:
            self.note("read", name, sheet.marks + marks)
        return result.number if node.changes == "returned" else result

    async def update(self, name, *_):
        return await self.run.update(self.named(name), self.entity.add, name)

    async def sleep(self, name, node, _):
        await self.run.sleep(self.named(name), node.seconds)

    async def post(self, name, node, _):
        """Send a message outside of steps, which is equal in all items."""
        cls, key = self.world.address(self.name, self.entity.release)
        await self.entity.node.entity(cls, key).post(cls.tally, self.name, node.id)

    async def nap(self, name, node, _):
        """Wait by a timer of the loop, until that mistake is corrected."""
        if self.name in self.corrected["timer"]:
            await self.sleep(name, node, ())
        else:
            await self.wait(node.seconds)
            self.note("overslept", name)

    async def until(self, name, node, _):
        def take() -> str:
            fact = self.entity.state.facts[self.program.box_of(name)].pop(0)
            self.entity.reach("condition", name)
            return fact

        return await self.run.until(self.named(name), take, timeout=node.timeout)

    async def child(self, name, node, _):
        cls, key = self.world.address(name, self.entity.release)
        options = {"undo": self.entity.recall} if node.undo else {}
        if node.final is not None:
            options["final"] = node.final
        elif name in self.corrected["child"]:
            options["final"] = False
        args = values(self.entity.release.of_sagas, self.arguments)
        self.note("gives", name, tuple(args))
        ref = self.entity.node.entity(cls, key)
        return await self.run.child(
            self.named(name), ref, cls.work, name, *args, **options
        )

    # Blocks.

    async def sequence(self, name, _, parts):
        for branch in self.branches(name, parts):
            await branch()
            self.entity.reach("between", name)

    item = sequence

    async def each(self, name, node, parts):
        async def work(number):
            await self.play(f"{name}.item{number}", parts)

        try:
            items = range(node.items)
            await self.run.each(self.named(name), items, work, window=node.window)
        except FAILURES as error:
            self.note("passed on", name, repr(error))
            raise

    async def loop(self, name, _, parts):
        for number in range(2):
            await self.play(f"{name}.round{number}", parts)

    async def choice(self, name, _, parts):
        index = await self.play(f"{name}.pick") % len(parts)
        await self.branches(name, parts)[index]()
        return index

    async def attempt(self, name, _, parts):
        has_failed = False
        try:
            await self.play(f"{name}.body", parts)
        except* FAILURES:
            has_failed = True
        if has_failed:
            await self.play(f"{name}.compensation")
        return has_failed

    async def cleanup(self, name, node, parts):
        exits = [part for part in parts if part.is_exit]
        body = partial(self.play, f"{name}.body", [p for p in parts if not p.is_exit])

        async def clean_up():
            if self.run.outcome is None:  # or a plain task has left this branch behind
                await self.play(f"{name}.{'exit' if exits else 'cleanup'}", exits)

        if node.style == "aexit":
            async with Exit(clean_up):
                await body()
        elif node.style == "except":
            try:
                await body()
            except BaseException as error:  # a nursery raises a group
                if all(isinstance(one, self.cancellation) for one in leaves(error)):
                    await clean_up()
                raise
        elif node.style == "bare except":
            try:
                await body()
            except:
                await clean_up()
                raise
        else:
            try:
                await body()
            finally:
                await clean_up()

    async def timeout(self, name, node, parts):
        limit = node.seconds
        if node.is_dated:
            limit = self.world.datetime_at(self.world.date_of(name))
        try:
            async with self.run.timeout(self.named(name), limit):
                await self.play(f"{name}.body", parts)
        except TimeoutError:
            if node.raises and self.kind == "undo":  # any other saga would be stuck
                raise
            return "expired"
        return "in time"

    async def group(self, name, _, parts):
        await self.together(self.branches(name, parts))

    async def pool(self, name, _, parts):
        async def one(branch):
            async with semaphore:
                await branch()

        semaphore = self.semaphore(2)
        await self.together([partial(one, b) for b in self.branches(name, parts)])


class OnTrio(Forms):
    wait, semaphore = staticmethod(trio.sleep), trio.Semaphore
    cancellation = trio.Cancelled
    gather = Forms.group

    async def together(self, branches):
        async with trio.open_nursery() as nursery:
            for branch in branches:
                nursery.start_soon(branch)

    async def pool(self, name, node, parts):
        """Branches pass a semaphore in any order, unless their parent takes it for them."""
        if STRICT and not self.program.storm:
            await super().pool(name, node, parts)
            return

        async def one(branch):
            try:
                await branch()
            finally:
                semaphore.release()

        semaphore = self.semaphore(2)
        async with trio.open_nursery() as nursery:
            for branch in self.branches(name, parts):
                await semaphore.acquire()
                nursery.start_soon(one, branch)

    async def race(self, name, _, parts):
        async def compete(index, branch):
            await branch()
            ended.append(index)
            nursery.cancel_scope.cancel()

        ended = []
        async with trio.open_nursery() as nursery:
            for index, branch in enumerate(self.branches(name, parts)):
                nursery.start_soon(compete, index, branch)
        return ended[0]

    first = race

    async def beside(self, name, _, parts):
        """Run the first part in the background of the others, and then cancel it."""
        background, *others = self.branches(name, parts)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_quietly, background)
            for branch in others:
                await branch()
            nursery.cancel_scope.cancel()


class OnAsyncio(Forms):
    wait, semaphore = staticmethod(asyncio.sleep), asyncio.Semaphore
    cancellation = asyncio.CancelledError

    async def together(self, branches):
        async with asyncio.TaskGroup() as group:
            for branch in branches:
                group.create_task(branch())

    async def gather(self, name, _, parts):
        await asyncio.gather(*(branch() for branch in self.branches(name, parts)))

    async def race(self, name, _, parts):
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(b()) for b in self.branches(name, parts)]
            done, pending = await asyncio.wait(tasks, return_when="FIRST_COMPLETED")
            for task in pending:
                task.cancel()
        return min(map(tasks.index, done))

    async def first(self, name, _, parts):
        """Race, and do not wait for the losers."""
        tasks = [asyncio.create_task(b()) for b in self.branches(name, parts)]
        try:
            done, _ = await asyncio.wait(tasks, return_when="FIRST_COMPLETED")
        finally:
            for task in tasks:
                task.cancel()
        await tasks[index := min(map(tasks.index, done))]
        return index

    async def beside(self, name, _, parts):
        """Run the first part in the background of the others, and leave it behind."""
        background, *others = self.branches(name, parts)
        self.world.left_behind.append(task := asyncio.create_task(_quietly(background)))
        task.add_done_callback(lambda _: task.cancelled() or task.exception())
        for branch in others:
            await branch()
