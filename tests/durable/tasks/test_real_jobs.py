"""A client without a store awaits jobs on real hosts, through a kill and a deploy."""

import signal

import trio

from clusterkit import blocking
from clusterkit.actors.tasks.own_runs import own_posts
from tests.durable.hosts import COOKIE, Hosts, until_hosted_by

APP = """
from clusterkit import aio, call, saga

class Mail(aio.DurableEntity[bool], kind="mail"):
    @call
    def approve(self) -> None:
        self.state = True

    @saga(public=True)
    async def send(self, run, to: str) -> str:
        await run.until("approval", lambda: self.state)
        return to
"""

KEYS = [str(n) for n in range(40)]


async def test_waits_outlast_their_hosts(tmp_path, postgres_url, previous_release):
    (tmp_path / "new.py").write_text(APP)
    (tmp_path / "old.py").write_text(APP.partition("@saga")[0].replace(", saga", ""))
    exec(APP, app := {})
    cls = app["Mail"]

    async def wait(key):
        assert await client.entity(cls, key).result(cls.send) == key

    def in_thread():
        nodes = [hosts.addresses["a"]]
        with blocking.create_client("view", nodes=nodes, cookie=COOKIE) as view:
            return [view.entity(cls, key).result(cls.send) for key in KEYS]

    with Hosts(tmp_path, postgres_url) as hosts:
        await hosts.start_all("ab", "new:Mail")
        async with hosts.client() as client:
            await until_hosted_by(client, "mail", KEYS, "ab")
            async with trio.open_nursery() as nursery:
                for key in KEYS:
                    await client.entity(cls, key).post(cls.send, key)
                    nursery.start_soon(wait, key)
                for name, number in ("a", signal.SIGKILL), ("b", signal.SIGTERM):
                    await hosts.end(name, number)
                    await hosts.start(name, "new:Mail")
                    await until_hosted_by(client, "mail", KEYS, "ab")
                for key in KEYS:
                    await client.entity(cls, key).call(cls.approve)
            await hosts.start("c", "old:Mail", package=previous_release)
            await until_hosted_by(client, "mail", KEYS, "abc")
        assert await trio.to_thread.run_sync(in_thread) == KEYS


async def test_a_run_with_its_own_key_ends_after_a_rollback(
    tmp_path, postgres_url, previous_release
):
    (tmp_path / "new.py").write_text(APP)
    exec(APP, app := {})
    cls = app["Mail"]

    async def approve():
        own_posts.set(None)  # as another caller
        await mail.call(cls.approve)
        assert await mail.result(cls.send) == "ann"
        await mail.post(cls.send, "bob")
        assert await mail.result(cls.send) == "bob"

    with Hosts(tmp_path, postgres_url) as hosts:
        await hosts.start("a", "new:Mail")
        async with hosts.client() as client:
            mail = client.entity(cls, 1).within(60)
            await mail.post(cls.send, "ann")
            await hosts.end("a", signal.SIGTERM)
            await hosts.start("a", "new:Mail", package=previous_release)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(approve)
            assert await mail.result(cls.send) == "ann"
