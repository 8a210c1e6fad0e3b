"""A good and a bad release of a shop, for real hosts.

The bad one ends its process in a step and in the handler of a post. Each finished step adds
a line to the file `steps`.
"""

import asyncio  # noqa: TID251
import resource
import signal
import sys
from importlib import import_module
from pathlib import Path

from clusterkit import StepFailed, aio, call, saga
from clusterkit.entities import failures

LARGE = 3
"""The number of the order and of the post that the bad release cannot bear."""


def shorten_pauses():
    """Let the pauses of minutes last for less than a second, and give a post five tries."""
    full_pause = failures.full_pause
    failures.full_pause = lambda *args: full_pause(*args) / 1000
    failures.FIRST_HOLD = 6
    import_module("clusterkit.durable.posts.delivery")
    packages = "clusterkit.entities", "clusterkit.durable", "clusterkit.sagas"
    for name, module in sys.modules.copy().items():
        if name.startswith(packages) and "MAX_TRIES" in vars(module):
            module.MAX_TRIES = 5


def release(*, is_bad):
    class Shop(aio.DurableEntity[list[str]], kind="shop"):
        @saga(public=True)
        async def order(self, run, number: int) -> None:
            await run.step("charge", self.serve, "charge", number)
            try:
                await run.step("ship", self.serve, "ship", number, tries=3)
            except StepFailed:
                await run.step("refund", self.serve, "refund", number)

        @order.ended
        def ended(self, run):
            self.state.append(type(run.error).__name__ if run.error else run.outcome)

        async def serve(self, what: str, number: int) -> None:
            await asyncio.sleep(0.05)
            if is_bad and (what, number) == ("ship", LARGE):
                resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
                signal.raise_signal(signal.SIGSEGV)
            with Path("steps").open("a") as file:  # noqa: ASYNC230
                file.write(f"{number} {what} {self.message_id}\n")

        @call
        def enter(self, number: int) -> None:
            if is_bad and number == LARGE:
                signal.raise_signal(signal.SIGKILL)  # as for too much memory
            self.state.append(str(number))

        @call
        def journal(self) -> list[str]:
            return self.state

    return Shop
