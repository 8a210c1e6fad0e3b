"""A batch whose children fail in a step, with markup in every text."""

from contextlib import suppress
from dataclasses import dataclass

import trio

from clusterkit import DurableEntity, RetryAfter, StepFailed, call, saga
from tests.fronts.web.dashboard.clusters import MARKUP

BATCH = f"private/&# {MARKUP}"
STEP = f"private parse {MARKUP}"


class Outage(RetryAfter):
    def __str__(self):
        return f"private error {MARKUP}"


@dataclass
class Nothing:
    pass


class Batches:
    """The two classes. A document's step fails while `is_broken`; then it sleeps a week."""

    def __init__(self):
        self.is_broken = True

        async def fetch() -> str:
            await trio.sleep(0.02)
            return "a result"

        async def parse() -> None:
            if self.is_broken:
                raise Outage(86_400)

        class Document(DurableEntity[Nothing], kind="document"):
            @saga(public=True, undo=False)
            async def read(self, run) -> None:
                await run.step("fetch", fetch)
                await run.step(STEP, parse)
                await run.sleep("rest", 7 * 86_400)

        class Batch(DurableEntity[Nothing], kind="batch"):
            @call
            async def submit(self, count: int) -> None:
                await self.process.start(count)

            @saga
            async def process(self, run, count: int) -> None:
                async def read(n):
                    document = self.node.entity(Document, f"private {n:02} {MARKUP}")
                    with suppress(StepFailed):
                        name = f"read ftp://ann:sesame@files/{n}"
                        await run.child(name, document, Document.read)

                async with trio.open_nursery() as nursery:
                    for n in range(count):
                        nursery.start_soon(read, n)

        self.classes = [Batch, Document]

    async def submit(self, node, count):
        batch = self.classes[0]
        await node.entity(batch, BATCH).call(batch.submit, count)
