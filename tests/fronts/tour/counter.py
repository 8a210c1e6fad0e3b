"""The actor that each node of the tour runs."""

from clusterkit import GenServer, Rejected, call, cast


class Counter(GenServer):
    def __init__(self, value=0):
        self.value = value

    @call
    async def add(self, n: int) -> int:
        if n < 0:
            raise Rejected("only upwards")
        self.value += n
        return self.value

    @cast
    def bump(self, n: int) -> None:
        self.value += n

    @call
    def take(self) -> int:
        value, self.value = self.value, 0
        return value

    @call
    def where(self) -> str:
        return f"{self.name}@{self.node.name}"

    @call
    async def ask(self, other):
        return await other.call(Counter.where)

    @call
    async def crash(self):
        raise ValueError("as planned")
