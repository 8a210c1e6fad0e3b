"""Releases of a cart whose lines differ in their fields."""

from dataclasses import field, make_dataclass, replace
from uuid import uuid4

from clusterkit import DurableEntity, call, cast, saga

FIELDS = {
    "count": (int, 1),
    "note": (str, "none"),
    "code": (str, ""),
    "tags": (list[str], list),
    "token": (str, lambda: uuid4().hex),
}


def release(names, name="Line", version=1):
    """Return a cart whose lines have `sku` and these `FIELDS`."""
    fields = [("sku", str)]
    for each in names.split():
        cls, default = FIELDS[each]
        options = {"default_factory" if callable(default) else "default": default}
        fields.append((each, cls, field(**options)))
    line = make_dataclass(name, fields)
    line.__module__ = "carts"

    class Cart(DurableEntity[list[line]], kind="cart", version=version):
        @staticmethod
        def migrate(old, version):
            return [{n: one[n] for n, *_ in fields if n in one} for one in old]

        @call
        def add(self, sku: str, values: dict) -> None:
            self.state.append(line(sku, **values))

        @call
        def double(self) -> None:
            self.state[0] = replace(self.state[0], count=2 * self.state[0].count)

        @call
        def rotate(self, sku: str) -> None:
            self.state = [*self.state[1:], line(sku)]

        @call
        def lines(self) -> list[str]:
            return [" ".join(map(str, vars(one).values())) for one in self.state]

        @cast
        def posted(self) -> None:
            self.double()

        def handle_reminder(self, reminder):
            self.double()

        @call
        async def later(self, how: str) -> None:
            if how == "post":
                await self.ref.post(Cart.posted)
            elif how == "reminder":
                await self.remind("double", after=1)
            else:
                await self.work.start(how)

        @saga
        async def work(self, run, how: str):
            async def in_turn() -> None:
                async with run.turn():
                    self.double()

            if how == "update":
                await run.update("double", self.double)
            else:
                await run.step("double", in_turn, tries=2)

    return Cart


Old, New = release("count"), release("count note")
