"""`erase` on asyncio, from a program and from a turn."""

import asyncio

from clusterkit import aio, call
from clusterkit.errors import ConfigError


class Till(aio.DurableEntity[int], kind="till"):
    @call
    def add(self, amount):
        self.state += amount
        return self.state

    @call
    async def forget(self, key):
        try:
            return await self.node.erase(Till, key)
        except ConfigError as error:
            return str(error)


def test_a_program_and_a_turn_of_another_entity_erase(tmp_path):
    async def main():
        options = {"entities": [Till], "store": str(tmp_path / "app.db")}
        async with aio.create_cluster("a", port=0, cookie="t", **options) as node:
            ann, bob = node.entity(Till, "ann"), node.entity(Till, "bob")
            await ann.call(Till.add, 5)
            assert "use self.delete()" in await ann.call(Till.forget, "ann")
            assert await node.erase(Till, "ann") is True
            assert await ann.call(Till.add, 1) == 1
            assert await bob.call(Till.forget, "ann") is True

    asyncio.run(main())
