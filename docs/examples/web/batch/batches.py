from dataclasses import dataclass

from documents import Document

from clusterkit import Log, Rejected, StepFailed, TaskRun, aio, call, exists, feed, saga


@dataclass
class Progress:
    total: int
    finished: int = 0
    outcome: str | None = None  # "done", "cancelled" or "failed"


@dataclass
class Summary:
    name: str
    text: str | None  # None if the document has failed


class Batch(aio.DurableEntity[Progress], kind="batch", must_exist=True):
    summaries = Log(Summary)

    @call
    async def submit(self, tenant: str, files: dict[str, str]) -> None:
        if not exists(self):  # a repeated upload starts nothing
            self.state = Progress(len(files))
            await self.process.start(tenant, files)

    @saga
    async def process(self, run: TaskRun, tenant: str, files: dict[str, str]) -> None:
        async def summarize(item: tuple[int, str]) -> None:
            n, name = item
            document = self.node.entity(Document, f"{self.key}/{n}")
            try:
                text = await run.child(
                    "summarize", document, Document.summarize, tenant, files[name]
                )
            except (Rejected, StepFailed):
                text = None
            await run.update("record", self.record, Summary(name, text))

        await run.each("documents", list(enumerate(files)), summarize, window=100)

    def record(self, summary: Summary) -> None:
        self.summaries.append(summary)
        self.state.finished += 1
        self.progress.publish(self.state)

    @process.ended
    def ended(self, run: TaskRun) -> None:
        self.state.outcome = run.outcome
        self.progress.publish(self.state)

    @feed
    def progress(self) -> Progress:
        return self.state

    @call
    async def cancel(self) -> None:
        await self.process.cancel()
