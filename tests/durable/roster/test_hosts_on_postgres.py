"""The promises of the roster on PostgreSQL, with real nodes in one process."""

import pytest
import trio

from clusterkit import Config, create_cluster
from clusterkit.store.database import Database
from clusterkit.store.engine import READS
from tests.durable.roster.apps import WRONG_COOKIE, Exports
from tests.durable.roster.new_hosts import until_rows
from tests.entities.reminders.alarms import logged
from tests.promises import Promise
from tests.sim.rings import members
from tests.waiting import until

PATIENT = Config(store_timeout=30, dead_after=30)
"""A busy machine must not make a host look dead."""


def host(name, app, url, cookie="test"):
    options = {"entities": [app.cls], "store": url, "config": PATIENT}
    return create_cluster(name, port=0, cookie=cookie, **options)


@pytest.fixture
def modes(monkeypatch):
    """The modes of all requests to the store."""
    found, request = [], Database.request

    async def counted(self, work, mode, *args, **kwargs):
        found.append(mode)
        return await request(self, work, mode, *args, **kwargs)

    monkeypatch.setattr(Database, "request", counted)
    return found


@Promise("hosts-meet-through-store")
@Promise("idle-hosts-write-nothing")
async def test_two_hosts_meet_without_seeds_and_then_only_read(postgres_url, modes):
    def have_only_read():
        return len(modes) >= 10 and {*modes[-10:]} <= {*READS}

    app = Exports()
    async with host("a", app, postgres_url) as a, host("b", app, postgres_url) as b:
        await until(lambda: members(a) == members(b) == "ab", 30)
        await until_rows(
            a, lambda rows: all(row.works and not row.asks for _, row in rows.values())
        )
        modes.clear()
        await until(have_only_read, 30)


@Promise("healthy-host-keeps-tasks")
@Promise("wait-ends")
async def test_a_stray_takes_the_tasks_only_when_their_host_has_stopped(
    postgres_url, caplog
):
    app, may_stop = Exports(), trio.Event()

    async def run_first(task_status):
        async with host("a", app, postgres_url) as a:
            task_status.started(await app.begin(a))
            await may_stop.wait()

    async with trio.open_nursery() as nursery:
        keys = await nursery.start(run_first)
        async with host("stray", app, postgres_url, WRONG_COOKIE) as stray:
            await until(lambda: logged(caplog, "host_waits"), 30)
            versions = set()  # each is one more poll of the stray
            await until_rows(
                stray,
                lambda rows: versions.add(rows["stray"].version) or len(versions) > 2,
            )
            assert not app.restarted()
            may_stop.set()
            await until(lambda: app.restarted() == {*keys}, 30)
            assert await app.outcomes(stray, keys) == {"done"}
