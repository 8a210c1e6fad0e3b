"""One kind of durable entity in an old and a new version."""

import trio

from clusterkit import DurableEntity, call, feed

SAID = "store_has_newer_rows"


class Old(DurableEntity[int], kind="till"):
    @feed
    def money(self) -> int:
        return self.state

    @call
    def add(self, n: int) -> int:
        self.state += n
        return self.state

    @call
    async def add_slowly(self) -> None:
        await trio.sleep(1)
        self.state += 1


class New(Old, kind="till", version=2):
    @staticmethod
    def migrate(old, version):
        return old
