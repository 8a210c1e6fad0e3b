"""An import that works through its documents with `run.each`. Each item's plan says what it does."""

from contextlib import suppress

from clusterkit import DurableEntity, Rejected, RetryAfter, TaskRun, call, saga

WEEK = 7 * 86_400
BUGS = {"sure bug": NameError, "bug": KeyError}


class Sheet(DurableEntity[None], kind="sheet"):
    @saga(public=True, undo=False)
    async def read(self, run: TaskRun, plan: str) -> None:
        if plan == "bug of the child":
            raise NameError("private typo")
        await run.sleep("rest", WEEK)

    @saga(public=True, undo=False, queue=True)
    async def read_in_turn(self, run: TaskRun) -> None:
        await run.step("ask", ask, "outage")


class Import(DurableEntity[None], kind="import"):
    """The first `done` items finish at once. The others follow their plan, or sleep."""

    @call
    async def submit(
        self, name: str, total: int, window: int, done: int, plans: dict[int, str]
    ) -> None:
        await self.process.start(name, total, window, done, [*plans.items()])

    @saga
    async def process(
        self,
        run: TaskRun,
        name: str,
        total: int,
        window: int,
        done: int,
        plans: list[tuple[int, str]],
    ) -> None:
        async def line(n: int) -> None:
            await run.step("ask", ask, "outage" if n == 1 else "")
            await run.sleep("rest", WEEK if n else 0)

        async def document(n: int) -> None:
            plan = dict(plans).get(n, "")
            sheet = self.node.entity(Sheet, f"{self.key}/{n}")
            await run.step("ask", ask, "outage" if plan == "outage" else "")
            if plan == "lines":
                await run.each("lines", range(7), line, window=2)
            elif plan == "no lines":
                await run.each("lines", [], line)
                await run.sleep("rest", WEEK)
            elif plan == "queued child":
                await run.child("read", sheet, Sheet.read_in_turn)
            elif plan.endswith("child"):
                await run.child("read", sheet, Sheet.read, plan)
            elif n >= done:
                await run.sleep("rest", 60 if plan else WEEK)
                await run.step("check", ask, plan)
            if plan in BUGS:
                raise BUGS[plan]("private typo")

        with suppress(*[Rejected] * (name == "tolerant")):
            await run.each(name, range(total), document, window=window)
        await run.sleep("afterwards", 3600)


async def ask(plan: str) -> int:
    if plan == "outage":
        raise RetryAfter(WEEK)
    if plan == "refusal":
        raise Rejected("private refusal")
    return 1


async def submit(node, name="documents", total=2000, window=30, done=12, **plans):
    """Start the import `import/a`. A plan such as `n15="outage"` is for the item 15."""
    plans = {int(item[1:]): plan for item, plan in plans.items()}
    await node.entity(Import, "a").call(Import.submit, name, total, window, done, plans)
