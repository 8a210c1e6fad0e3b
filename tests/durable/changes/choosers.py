"""A generic entity that runs on this release and on the previous one.

Its enum prints unlike its value, and its saga makes the names of steps of each value that it gets.
"""

from dataclasses import dataclass, field
from enum import Enum
from typing import TYPE_CHECKING, Generic, TypedDict, TypeVar, Unpack

from clusterkit import DurableEntity, Rejected, call, register, saga

if TYPE_CHECKING:
    from tests.durable.changes.choosers import Loud as Imported

T = TypeVar("T")
Loud = Enum("Loud", {"PRO": "pro"}, type=str)


class Options(TypedDict):
    option: Loud


@register
@dataclass
class BuyersChoice:
    imported: "Imported"
    direct: Loud


@dataclass
class Bills:
    may_end: bool = False
    names: list[str] = field(default_factory=list)


class Declined(Rejected):
    def __init__(self, choice) -> None:
        self.choice = choice


class Chooser(DurableEntity[Bills], Generic[T]):
    @saga(public=True)
    async def buy(
        self,
        run,
        generic: T,
        choice: BuyersChoice,
        *starred: *tuple[Loud, ...],
        **options: Unpack[Options],
    ) -> T:
        other = self.node.entity(Buyer, "other")
        got = {
            "generic": generic,
            **vars(choice),
            "starred": starred[0],
            **options,
            "step": await run.step("step", self.same, Loud.PRO),
            "answer": await run.step("answer", other.call, Buyer.echo, Loud.PRO),
            "child": await run.child("child", other, Buyer.pass_on, Loud.PRO),
        }
        try:
            await run.step("decline", self.decline)
        except Declined as error:
            got["rejection"] = error.choice.imported
        for way, value in got.items():
            await run.update(f"bill {way} {value}", self.bill, f"{way} {value}")
        await run.until("may end", lambda: self.state.may_end)
        return generic

    @saga(public=True)
    async def pass_on(self, run, value: T) -> T:
        return value

    async def same(self, value: T) -> T:
        return value

    async def decline(self) -> None:
        raise Declined(BuyersChoice(Loud.PRO, Loud.PRO))

    def bill(self, name: str) -> None:
        self.state.names.append(name)

    @call
    def echo(self, value: T) -> T:
        return value

    @call
    def bills(self, *, may_end: bool = False) -> list[str]:
        self.state.may_end = may_end
        return self.state.names


class Buyer(Chooser[Loud], kind="buyer"): ...
