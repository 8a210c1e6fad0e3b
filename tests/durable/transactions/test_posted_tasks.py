"""A public task that an application posts in its own transaction."""

from trio.to_thread import run_sync

from tests.durable.tasks.public_jobs import Job
from tests.durable.transactions.applications import LIBRARIES
from tests.promises import Promise
from tests.store.nodes import node_with


@Promise("child-starts-once")
async def test_the_result_after_the_commit_is_that_of_its_post(store_url):
    url, _, prefix = store_url.partition("&prefix=")

    async def post(library, text):
        async with library.open(url, False) as app, app.begin():
            await app.post(Job, 1, Job.work, text, prefix=prefix or "ck_")

    async with node_with(store_url, entities=[Job]) as node:
        job = node.entity(Job, 1).within(120)
        await job.post(Job.work, "first")
        assert await job.result(Job.work) == "first"
        for name, library in LIBRARIES.items():
            if library.engine == ("postgresql" if prefix else "sqlite"):
                await run_sync(library.run, post(library, name))
                assert await job.result(Job.work, latest=True) == name
