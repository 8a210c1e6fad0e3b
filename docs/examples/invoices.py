"""A durable cart, and an invoice whose mail goes out only after a commit.

These are only the entities. A handler could send a mail, and then fail to commit the
change that the mail announces. So `approve` leaves the mail to a second handler, which
it triggers with a post.
"""

from dataclasses import dataclass, field

from clusterkit import aio, call


@dataclass
class Basket:
    items: dict[str, int] = field(default_factory=dict)


class Cart(aio.DurableEntity[Basket], kind="cart"):
    @call
    def add(self, item: str) -> int:
        self.state.items[item] = self.state.items.get(item, 0) + 1
        return self.state.items[item]


async def mail(to: str, *, idempotency_key: str) -> None:
    print("mail to", to, "with the idempotency key", idempotency_key)


class Invoice(aio.DurableEntity[bool], kind="invoice"):
    @call
    async def approve(self) -> None:
        if not self.state:
            self.state = True
            await self.ref.post(Invoice.send)

    @call
    async def send(self) -> None:
        await self.committed()
        await mail(self.key, idempotency_key=self.message_id)
