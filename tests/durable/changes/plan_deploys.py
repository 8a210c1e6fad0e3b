"""The deploys of the recipe "Register an enum", for real hosts. A process has one of them.

Deploy 0 has not registered `Plan`. Deploy 1 also reads a member by its name, and deploy 2
sends members so. Each step adds a line to the file `steps`.
"""

from dataclasses import dataclass, field
from enum import Enum, IntFlag
from pathlib import Path

from pydantic import BaseModel

from clusterkit import DurableEntity, Entity, call, cast, register, saga
from clusterkit.errors import ClusterError


class Plan(str, Enum):  # noqa: UP042 - unlike a `StrEnum`, it is not formatted as its value
    FREE = "free"
    PRO = "pro"


class Extras(IntFlag):
    BACKUP = 1
    SUPPORT = 2


class PlanByName: ...


class ExtrasByName: ...


def extras_for(sent):
    """A combination of flags has no name, so it is sent as a list with its value."""
    return Extras[sent] if isinstance(sent, str) else Extras(*sent)


@dataclass
class Choice:
    plan: Plan


class CarelessOrder(BaseModel):
    """Its field turns a value into the member."""

    plan: Plan


@dataclass
class Books:
    text: str = ""
    member: Plan = Plan.FREE
    forms: dict[str, str] = field(default_factory=dict)
    payments: int = 0
    stage: int = 0
    reached: dict[str, int] = field(default_factory=dict)


def form_of(plan):
    assert plan == Plan.PRO
    return "member" if plan is Plan.PRO else "text"


def deploy(number):
    if number == 1:
        register(PlanByName, name="Plan", encode=str, decode=lambda name: Plan[name])
        register(ExtrasByName, name="Extras", encode=str, decode=extras_for)
    if number == 2:
        register(Plan)
        register(Extras)

    class Order(BaseModel, use_enum_values=number > 0):
        plan: Plan

    def text(plan):
        return Plan(plan).value if number else plan

    class Board(Entity, kind="board"):
        """Takes the casts, which a durable entity refuses."""

        def __init__(self) -> None:
            self.forms = {}

        @cast
        def mention(self, plan: Plan, label: str) -> None:
            self.forms[label] = form_of(plan)

        @call
        def books(self) -> dict:
            return {"forms": self.forms}

    class Account(DurableEntity[Books], kind="account"):
        @call
        async def send(self, way: str, to: str, label: str) -> str:
            """Send `Plan.PRO` to another account; return the answer's form, or an error."""
            other = self.node.entity(Account, to)
            board = self.node.entity(Board, to)
            keyed = other.idempotent(label)
            ways = {
                "call": lambda: other.call(Account.choose, Plan.PRO, label),
                "field": lambda: other.call(Account.pick, Choice(Plan.PRO), label),
                "cast": lambda: board.cast(Board.mention, Plan.PRO, label),
                "plain cast": lambda: board.cast(Board.mention, "pro", label),
                "post": lambda: other.post(Account.choose, Plan.PRO, label),
                "answer": lambda: other.call(Account.offer),
                "flags": lambda: other.call(Account.extend, Extras(3)),
                "saga": lambda: other.call(Account.begin, Plan.PRO, label),
                "key": lambda: keyed.call(Account.pay, text(Plan.PRO)),
                "careless key": lambda: keyed.call(Account.pay, Plan.PRO),
                "field key": lambda: keyed.call(
                    Account.pay_for, Choice(text(Plan.PRO))
                ),
                "careless model": lambda: keyed.call(
                    Account.pay_for, CarelessOrder(plan=text(Plan.PRO))
                ),
                "model key": lambda: keyed.call(
                    Account.pay_for, Order(plan=text(Plan.PRO))
                ),
            }
            try:
                answer = await ways[way]()
            except ClusterError as error:
                return type(error).__name__
            assert way != "key" or answer == Plan.PRO
            return form_of(answer) if way == "answer" else "sent"

        @call
        def choose(self, plan: Plan, label: str) -> None:
            self.state.text, self.state.member = text(plan), Plan(plan)
            self.state.forms[label] = form_of(plan)

        @call
        def pick(self, choice: Choice, label: str) -> None:
            self.state.forms[label] = form_of(choice.plan)

        @call
        def extend(self, extras: Extras) -> None:
            assert extras == Extras.BACKUP | Extras.SUPPORT

        @call
        def offer(self) -> Plan:
            return Plan.PRO

        @call
        def pay(self, plan: Plan) -> Plan:
            self.state.payments += 1
            return Plan(plan)

        @call
        def pay_for(self, order: Order | CarelessOrder | Choice) -> None:
            self.state.payments += 1

        @call
        async def begin(self, plan: Plan, label: str) -> None:
            await self.subscribe[label].start(plan, label)

        @saga
        async def subscribe(self, run, plan: Plan, label: str) -> None:
            """Charge, and then note each stage. So each new process has to replay it."""
            await run.step(f"charge {text(plan)}", self.write, "charge", label, plan)
            # A step's result is a member in each deploy, so this name has to stay.
            found = await run.step("look up", self.look_up)
            await run.step(f"bill {found}", self.write, "bill", label, found)
            stage = 0
            while True:
                await run.update(f"stage {stage}", self.reach, label, stage)
                stage += 1
                await run.until(f"wait {stage}", lambda n=stage: self.state.stage >= n)

        async def look_up(self) -> Plan:
            return Plan.PRO

        async def write(self, step: str, label: str, plan: Plan) -> None:
            with Path("steps").open("a") as file:  # noqa: ASYNC230
                file.write(f"{step} {Plan(plan).value} {label}\n")

        def reach(self, label: str, stage: int) -> None:
            self.state.reached[label] = stage

        @call
        def advance(self, stage: int) -> None:
            self.state.stage = stage

        @call
        def books(self) -> dict:
            member = self.state.member.name
            return vars(self.state) | {"member": member, "host": self.node.name}

    return Account, Board
