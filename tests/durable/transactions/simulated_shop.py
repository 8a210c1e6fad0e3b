"""A durable entity that sells through `ExactlyOnce`, on the simulator's database."""

from __future__ import annotations

from dataclasses import dataclass

from sqlalchemy import event, text
from sqlalchemy.ext.asyncio import async_sessionmaker

from clusterkit import DurableEntity, TaskRun, aio, blocking, call, task
from clusterkit.errors import ConfigError
from clusterkit.testing import simulated

one_seed = simulated(seeds=[0])


@dataclass
class Sale:
    left: int


class World:
    """What the handlers use and see outside of their state."""

    sessions: async_sessionmaker
    once: aio.ExactlyOnce
    runs: int
    seen: list


async def sell(db) -> Sale:
    World.runs += 1
    return Sale(await db.scalar(text("update stock set n = n - 1 returning n")))


async def sell_and_post(db, *, fails=False) -> None:
    await sell(db)
    await aio.using(db).entity(Order, "told").post(Order.note, 7)
    if fails:
        raise ValueError


async def post_at_commit(db) -> None:
    def post(session):
        blocking.using(session).entity(Order, "told").post(Order.note, 7)

    event.listen(db.sync_session, "before_commit", post)


async def sell_and_post_elsewhere(db) -> Sale:
    sale, prefix = await sell(db), "ck_" if World.runs > 2 else "missing_"
    await aio.using(db, prefix=prefix).entity(Order, "told").post(Order.note, 7)
    return sale


async def attempt(key, function=sell, **options):
    try:
        World.seen.append(await World.once(key, function, **options))
    except (ConfigError, ValueError) as error:
        World.seen.append(repr(error))


class Order(aio.DurableEntity[list[int]], kind="order"):
    @call
    async def plain(self) -> None:
        async with World.sessions.begin() as db:
            self.state.append((await sell(db)).left)

    @call
    async def by_post(self) -> None:
        self.state.append((await World.once(self.message_id, sell)).left)

    @call
    async def by_reminder(self) -> None:
        await self.remind("sell", after=0.01)

    async def handle_reminder(self, reminder) -> None:
        await self.by_post()

    @call
    async def by_step(self) -> None:
        await self.checkout.start()

    async def take(self) -> Sale:
        return await World.once(self.message_id, sell)

    @task(durable=True)
    async def checkout(self, run: TaskRun) -> None:
        sale = await run.step("take", self.take)
        await run.update("note", self.note, sale.left)

    @call
    def note(self, left: int) -> None:
        self.state.append(left)

    @call
    def notes(self) -> list[int]:
        return self.state

    @call
    async def sale(self) -> Sale:
        return await self.take()

    @call
    async def twice(self) -> None:
        for key in (self.message_id, self.message_id, f"{self.message_id}/2"):
            await attempt(key)

    async def twice_and_fail(self) -> None:
        await self.twice()
        if len(World.seen) == 3:
            raise OSError

    @call
    async def tell(self) -> None:
        await attempt(self.message_id, sell_and_post, fails=True)
        await attempt(self.message_id, sell_and_post)

    @call
    async def tell_at_commit(self) -> None:
        await World.once(self.message_id, post_at_commit)

    @call
    async def start_telling(self) -> None:
        await self.telling.start()

    async def take_and_tell(self) -> Sale:
        return await World.once(self.message_id, sell_and_post_elsewhere)

    @task(durable=True)
    async def telling(self, run: TaskRun) -> None:
        await run.step("tell", self.take_and_tell)

    @call
    async def try_once(self) -> None:
        await attempt(self.message_id)

    @call
    async def start_mistakes(self) -> None:
        await self.mistakes.start()

    @task(durable=True)
    async def mistakes(self, run: TaskRun) -> None:
        await run.step("twice", self.twice_and_fail)
        async with run.turn():
            await attempt("fixed")

    @call
    def use_random_id(self) -> None:
        self.send_after(0, "now")

    async def handle_info(self, message) -> None:
        await attempt(self.message_id)
        await attempt(f"{self.message_id}/stock")


class OnTrio(DurableEntity[list[int]], kind="on-trio"):
    @call
    def note(self, left: int) -> None:
        self.state.append(left)

    @call
    async def sale(self) -> Sale:
        return await aio.run(World.once, self.message_id, sell)


async def sql(*statements):
    async def run():
        async with World.sessions.begin() as db:
            for statement in statements:
                result = await db.execute(text(statement))
            return result.scalar() if result.returns_rows else None

    return await aio.run(run)


async def open_shop(sim, **options):
    World.sessions = async_sessionmaker(sim.store("db").engine())
    World.once = aio.ExactlyOnce(World.sessions, **options)
    World.runs, World.seen = 0, []
    await sql("create table stock (n integer)", "insert into stock values (10)")
    node = await sim.start("host", store="db", entities=[Order, OnTrio])
    return node.entity(Order, "a")


async def nothing(db) -> None:
    pass
