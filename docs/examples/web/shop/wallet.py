"""A user's money. The state has the balance, and a log has the statement."""

from dataclasses import dataclass

from clusterkit import Log, Rejected, aio, call


@dataclass
class Balance:
    cents: int = 0


@dataclass
class Movement:
    cents: int
    note: str


class Wallet(aio.DurableEntity[Balance], kind="wallet"):
    statement = Log(Movement)

    @call
    def book(self, movement: Movement) -> Balance:
        if self.state.cents + movement.cents < 0:
            raise Rejected("the wallet has too little money")
        self.state.cents += movement.cents
        self.statement.append(movement)
        return self.state

    @call(read_only=True)
    def balance(self) -> Balance:
        return self.state
