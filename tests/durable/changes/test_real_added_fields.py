"""A host with old classes passes posts on, beside a previous release with the new ones."""

import shutil
from pathlib import Path

import trio

from tests.durable.hosts import Hosts, until_hosted_by
from tests.promises import Promise
from tests.waiting import TIMEOUT

WAYS = 2 * 2 * 3  # from a turn or outside, to trio or asyncio, through three handlers


@Promise("post-keeps-unknown-fields")
async def test_a_value_passes_an_old_host_whole(tmp_path, store_url, previous_release):
    shutil.copy(Path(__file__).with_name("parcels.py"), tmp_path)
    with Hosts(tmp_path, store_url) as hosts:
        await hosts.start("new", "parcels:Depot", package=previous_release)
        await hosts.start("old", "parcels:TrioRelay", "parcels:AioRelay")
        async with hosts.client() as client:
            await until_hosted_by(client, "depot", ["1"], ["new"])
            await until_hosted_by(client, "aio_relay", ["1"], ["old"])
            await client.call("depot/1", "send")
            with trio.move_on_after(TIMEOUT):
                while len(arrivals := await client.call("depot/1", "arrivals")) < WAYS:
                    await trio.sleep(0.05)
    logs = [(tmp_path / f"{host}.log").read_text() for host in ("old", "new")]
    assert len(arrivals) == WAYS, logs
    assert arrivals == dict.fromkeys(arrivals, "whole")
