"""Work for jobs that notes its runs, and the warnings about stuck ones."""

import inspect

import trio

DB = "app.db"


class Work:
    """A task that notes its runs."""

    def __init__(self, seconds=0, failures=0):
        self.runs, self.done = [], 0
        self.seconds, self.failures = seconds, failures

    async def on(self, sim, host, **options):
        async def task(run):
            self.runs.append((f"{run.due:%d %H:%M}", run.attempt, run.missed))
            await trio.sleep(self.seconds)
            if len(self.runs) <= self.failures:
                raise ValueError("no mail")
            self.done += 1

        node = sim.nodes.get(host) or await sim.start(host, store=DB)
        return node.once("job", task, ttl=3, **options)


def line_of(function, offset):
    return f"{inspect.getfile(function)}:{inspect.getsourcelines(function)[1] + offset}"


def warnings(caplog):
    return [r.fields for r in caplog.records if getattr(r, "event", "") == "job_stuck"]
