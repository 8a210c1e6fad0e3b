"""The simulator's engine reads the views of the store."""

from sqlalchemy import text

from clusterkit import DurableEntity, Log, aio, call
from clusterkit.testing import simulated


class Account(DurableEntity[int], kind="account"):
    movements = Log(int)

    @call
    def book(self, cents: int) -> None:
        self.state += cents
        self.movements.append(cents)


@simulated(seeds=[0])
async def test_each_statement_sees_the_present_rows_beside_its_own_tables(sim):
    async def run(*statements):
        for statement in statements:
            result = await db.execute(text(statement))
        return result.all()

    node = await sim.start("a", entities=[Account], store="db")
    await node.entity(Account, 7).call(Account.book, 5)
    db = await aio.run(sim.store("db").engine().connect().start)
    entries = "select value from CK_ENTITY_LOG where key = 7 order by number"
    assert await aio.run(run, entries) == [("5",)]
    own = "create table owner (id, name)", "insert into owner values ('7', 'ann')"
    joined = "select name, state from owner join ck_entity on key = id"
    assert await aio.run(run, *own, joined) == [("ann", "5")]
    await node.entity(Account, 7).call(Account.book, 6)  # within that transaction
    assert await aio.run(run, joined) == [("ann", "11")]
    await aio.run(db.rollback)
    assert await aio.run(run, entries) == [("5",), ("6",)]
    await aio.run(db.close)
