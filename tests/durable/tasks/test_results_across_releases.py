"""An upgrade or a rollback gives no caller the result of another.

`python -m tests.durable.tasks.test_results_across_releases FOLDER` writes files for a new format.
"""

import shutil
import subprocess
import sys
from contextvars import Context
from pathlib import Path

import pytest
import trio

from clusterkit import TaskRunning, blocking
from clusterkit.errors import ConfigError
from tests.durable.hosts import COOKIE, ROOT, Hosts, environment
from tests.durable.inspection.listing import show
from tests.durable.kept_stores import main
from tests.durable.tasks import slips
from tests.durable.tasks.slips import Office
from tests.promises import Promise
from tests.store.nodes import node_with

KEPT = Path(__file__).parent / "digests_format1"
SCHEMA = "kept_digests"


async def run_for(office, name, task=Office.slip):
    assert await office.result(task, key=await office.post(task, name)) == name


async def as_stranger(function, *args):
    """Run a function in a task that knows nothing of this task's posts."""
    context = Context()
    async with trio.open_nursery() as nursery:
        context.run(nursery.start_soon, function, *args)


async def expect(office, name, task=Office.slip):
    assert await office.result(task) == name


async def expect_refusal(office, task=Office.slip):
    for _ in range(2):
        with pytest.raises(ConfigError, match="key="):
            await office.result(task)
    assert await office.result(task, latest=True) == "bob"


async def ask_old_host(office, prefix):
    """Leave the entities `job`, `slip`, `queued` and `desk`, with a prefix."""
    await (job := office(f"{prefix}job")).post(Office.slip, "ann")
    await as_stranger(expect, job, "ann")
    await expect(job, "ann")
    for task in Office.slip, Office.queued:
        shared = office(f"{prefix}{task.event}")
        key = await shared.post(task, "ann")
        await as_stranger(expect, shared, "ann", task)
        await as_stranger(run_for, shared, "bob", task)
        await shared.call(Office.close, False)
        await expect_refusal(shared, task)
        assert await shared.result(task, key=key) == "ann"
    await (desk := office(f"{prefix}desk")).post(Office.ticket)
    await as_stranger(desk.post, Office.ticket)
    with pytest.raises(ConfigError, match="key="):
        await desk.result(Office.ticket)


def serve_requests(address):
    """A thread serves many requests, and each has its own reference."""

    def office():
        return client.entity(Office, "thread").within(60)

    with blocking.create_client("web", nodes=[address], cookie=COOKIE) as client:
        (anns := office()).post(Office.slip, "ann")
        Context().run(anns.result, Office.slip)
        Context().run(office().post, Office.slip, "bob")
        assert office().result(Office.slip) == "bob"
        with pytest.raises(ConfigError, match="key="):
            anns.within(30).result(Office.slip)


async def read_old_outcomes(office, prefix):
    await expect(office(f"{prefix}job"), "ann")
    with pytest.raises(ConfigError, match="key="):
        await office(f"{prefix}desk").result(Office.ticket)
    for task in Office.slip, Office.queued:
        await expect_refusal(shared := office(f"{prefix}{task.event}"), task)
        await run_for(shared, "bob", task)
        await expect_refusal(shared, task)


@Promise("result-is-of-own-post")
async def test_through_an_upgrade_a_rollback_and_an_upgrade(
    tmp_path, store_url, previous_release
):
    def office(key):
        return client.entity(Office, key).within(60)

    async def deploy(package):
        await hosts.end("a")
        await hosts.start("a", "slips:Office", package=package)

    async def run_old(*words):
        command, env = [sys.executable, *words], environment(previous_release)
        options = {"cwd": tmp_path, "env": env, "stdin": subprocess.DEVNULL}
        return (await trio.run_process(command, capture_stdout=True, **options)).stdout

    shutil.copy(slips.__file__, tmp_path)
    with Hosts(tmp_path, str(store_url)) as hosts:
        await hosts.start("a", "slips:Office", package=previous_release)
        async with hosts.client() as client:
            await ask_old_host(office, "first ")
            await trio.to_thread.run_sync(serve_requests, hosts.addresses["a"])
            # Ann's post is set aside, while Bob's run goes on into the upgrade.
            for key in "aside", "running":
                await office(key).call(Office.close, True)
                await office(key).post(Office.slip, "bob")
            key = await office("aside").post(Office.slip, "ann")
            with pytest.raises(TaskRunning):
                await office("aside").result(Office.slip, key=key)
            await office("aside").post(Office.slip, "ann")

            await deploy(ROOT)
            await as_stranger(read_old_outcomes, office, "first ")
            for key in "aside", "running":
                await office(key).call(Office.close, False)
            await as_stranger(expect, office("aside"), "bob")
            with pytest.raises(TaskRunning):
                await office("aside").result(Office.slip)
            await as_stranger(expect, office("running"), "bob")
            await run_old("slips.py", hosts.addresses["a"], COOKIE)
            await run_for(office("between"), "bob")
            await office("started").call(Office.start, "ann")
            await expect(office("started"), "ann")
            await office("waiting").post(Office.slip, "ann")
            await as_stranger(expect, office("waiting"), "ann")
            await as_stranger(run_for, office("waiting"), "bob")

            await deploy(previous_release)
            await expect_refusal(office("waiting"))
            await as_stranger(expect, office("running"), "bob")
            await run_for(office("between"), "ann")
            await ask_old_host(office, "second ")
            for key in "started", "running":
                words = (
                    "-p",
                    hosts.addresses["a"].rpartition(":")[2],
                    "show",
                    f"office/{key}",
                )
                shown = await run_old("-m", "clusterkit", *words)
                assert shown.count(b'"outcome"') == 1

            await deploy(ROOT)
            await as_stranger(read_old_outcomes, office, "second ")
            await run_for(office("between"), "bob")
            await as_stranger(expect_refusal, office("between"))
            await as_stranger(expect, office("started"), "ann")


async def write(url):
    async with node_with(url, entities=[Office]) as node:
        for key, name in ("job", "bob"), ("shared", "ann"), ("shared", "bob"):
            await run_for(node.entity(Office, key), name)
        for name in "ann", "bob":
            await node.entity(Office, "started").call(Office.start, name)
            await node.entity(Office, "started").result(Office.slip, latest=True)
        update = f"update ck_task_outcome set expires = {2**57}"
        await node.store.database().transact(lambda t: t.execute(update))


async def use_kept(url):
    async with node_with(url, entities=[Office]) as node:
        for key, runs in ("shared", 2), ("started", 1):
            await expect_refusal(node.entity(Office, key).within(60))
            assert len((await show(node, f"office/{key}"))["outcomes"]) == runs
        await run_for(job := node.entity(Office, "job").within(60), "bob")
        await expect(job, "bob")


@Promise("old-data-opens")
async def test_a_kept_file_works(sqlite_url):
    await use_kept(shutil.copy(KEPT / "store.db", sqlite_url))


@Promise("old-data-opens")
async def test_a_kept_dump_works(postgres):
    postgres.execute(f"drop schema if exists {SCHEMA} cascade")
    postgres.execute((KEPT / "postgres.sql").read_text(encoding="utf-8"))
    await use_kept(f"{postgres.url()}&schema={SCHEMA}")


if __name__ == "__main__":
    main(sys.argv[1], write, SCHEMA)
