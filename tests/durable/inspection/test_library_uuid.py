"""A `UUID` of asyncpg passes through a call, a state and `find`."""

from dataclasses import dataclass
from uuid import UUID

from asyncpg.pgproto.pgproto import UUID as PgUUID  # noqa: N811

from clusterkit import Config, DurableEntity, call
from tests.durable.state.library_values import ID, Safe
from tests.marks import few_seeds


@dataclass
class Owned:
    user: UUID | None = None


class Basket(DurableEntity[Owned], kind="basket", index=["user"]):
    @call
    def give(self, user: UUID) -> UUID:
        self.state.user = PgUUID(str(user))
        return self.state.user


@few_seeds
async def test_a_uuid_of_asyncpg_is_sent_stored_and_found(sim):
    node = await sim.start(
        "a", entities=[Basket], store="a.db", config=Config(check_arguments=True)
    )
    user = PgUUID(str(ID))
    assert await node.entity(Basket, Safe("b")).call(Basket.give, user) == ID
    page = await (await sim.restart("a")).find(Basket, {"user": user})
    assert [(found.key, found.state) for found in page.items] == [("b", Owned(ID))]
