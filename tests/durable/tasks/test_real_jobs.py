"""A client without a store awaits jobs on real hosts, through a kill and a deploy."""

import signal

import trio

from clusterkit import blocking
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
