"""Real hosts start together, while customers place and read orders.

The test of the pods runs this module as a program in `machines.ALONE`. It is skipped where
such namespaces cannot be created.
"""

import os
import signal
import socket
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count
from pathlib import Path

import httpx
import pytest
import trio

from tests.durable.hosts import ROOT, environment
from tests.durable.roster.real_hosts import Site
from tests.durable.roster.real_shop import Clerk
from tests.integration.machines import ALONE, Machine, can_be_alone, make_switch
from tests.promises import Promise
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(300)

SHOP = "tests.durable.roster.real_shop"
WORKERS = 4


def noted(folder, file):
    """Return how often the hosts have noted each word in a file."""
    path = folder / file
    return Counter(path.read_text().split() if path.exists() else ())


async def check_each_step_ran_once(folder, keys):
    await eventually(lambda: {*keys} <= {*noted(folder, "ended")})
    begun = noted(folder, "begun")
    assert {key: begun[key] for key in keys} == dict.fromkeys(keys, 1)


@contextmanager
def gunicorn(folder, store):
    """Run workers that are replaced after 20 requests; yield the server's URL."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port, number = listener.getsockname()[1], listener.fileno()
        words = [f"{SHOP}:web()", f"--bind=fd://{number}", f"--workers={WORKERS}"]
        words += ["--max-requests=20", "--timeout=0", "--preload"]
        process = subprocess.Popen(
            [sys.executable, "-m", "gunicorn", *words],
            cwd=folder,
            env=environment() | {"STORE": store, "HOME": str(folder)},
            pass_fds=[number],
            start_new_session=True,
        )
    try:
        yield f"http://127.0.0.1:{port}"
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@Promise("starts-repeat-no-step")
async def test_recycled_gunicorn_workers_repeat_no_step(tmp_path, postgres_url):
    numbers, keys, workers = count(), [], set()

    async def ask(key, handler):
        reply = (await browser.post(f"/{key}/{handler}")).raise_for_status().json()
        workers.add(reply["worker"])
        return reply["answer"]

    async def shop():
        while len(workers) < 3 * WORKERS:
            keys.append(key := str(next(numbers)))
            await ask(key, "place")
            for _ in range(3):
                assert await ask(key, "status") == "placed"

    with gunicorn(tmp_path, postgres_url) as url:
        browser = httpx.AsyncClient(base_url=url, timeout=60, trust_env=False)
        async with browser, trio.open_nursery() as customers:
            for _ in range(2 * WORKERS):
                customers.start_soon(shop)
        await check_each_step_ran_once(tmp_path, keys)


def free_ports(number):
    with ExitStack() as stack:
        servers = [socket.create_server(("127.0.0.1", 0)) for _ in range(number)]
        return [stack.enter_context(one).getsockname()[1] for one in servers]


@Promise("starts-repeat-no-step")
@pytest.mark.parametrize("way", ["seeds", "workers"])
async def test_hosts_that_know_each_other_repeat_no_step_of_a_working_host(
    tmp_path, store_url, way
):
    words = [f"--entity={SHOP}:Order", f"--actor=customer={SHOP}:Customer"]
    (tmp_path / "begun").touch()
    with Site(tmp_path, store_url) as site:
        await site.start("old", *words)
        await eventually(lambda: len(noted(tmp_path, "begun")) > 3)
        if way == "workers":
            await site.start("new", *words, "--workers=2")
        else:
            ports = dict(zip("ab", free_ports(2), strict=True))
            words += [f"--meet={name}@127.0.0.1:{port}" for name, port in ports.items()]
            async with trio.open_nursery() as nursery:
                for name, port in ports.items():
                    nursery.start_soon(partial(site.start, name, *words, port=port))
        await eventually(
            lambda: sum(n > 1 for n in noted(tmp_path, "sellers").values()) == 3
        )
        (tmp_path / "closed").touch()
        await check_each_step_ran_once(tmp_path, [*noted(tmp_path, "begun")])


@Promise("starts-repeat-no-step")
@pytest.mark.skipif(not can_be_alone(), reason="it needs rights and iproute2")
async def test_pods_that_return_at_new_addresses_repeat_no_step_and_have_one_master(
    tmp_path, postgres
):
    # The program's root has no power over the folders of other users.
    os.chown(postgres.folder, -1, os.getegid())
    postgres.folder.chmod(0o710)
    program = [sys.executable, "-m", "tests.durable.roster.test_real_starts"]
    await trio.run_process([*ALONE, *program, tmp_path, postgres.fresh_url()], cwd=ROOT)


async def start_pod(site, name, address):
    """Start a host in a new network namespace, and return that machine."""
    pod = Machine(name, site.folder)
    pod.move(address)
    words = ["--host=0.0.0.0", f"--entity={SHOP}:Order", f"--actor=clerk={SHOP}:Clerk"]
    await site.start(name, *words, inside=["ip", "netns", "exec", name])
    return pod


async def main(folder, url):
    keys = []

    async def ask(name, key, handler):
        async with site.client(name) as client:
            clerk = client.ref(Clerk, "clerk", at=name)
            return await clerk.within(60).call(Clerk.ask, key, handler)

    async def start_and_shop(name, address):
        await start_pod(site, name, address)
        for key in (f"{name}{number}" for number in range(4)):
            keys.append(key)
            await ask(name, key, "place")
            for ready in [*site.addresses]:
                assert await ask(ready, key, "status") == "placed"

    with Site(folder, url) as site:
        make_switch(folder)
        old = await start_pod(site, "old", "10.77.0.10")
        old.unplug()
        await site.end("old", signal.SIGKILL)
        async with trio.open_nursery() as nursery:
            for number, name in enumerate("abcd", 11):
                nursery.start_soon(start_and_shop, name, f"10.77.0.{number}")
        await check_each_step_ran_once(folder, keys)
        masters = await eventually(lambda: {*noted(folder, "masters")} - {"old"})
        assert len(masters) == 1, masters


if __name__ == "__main__":
    trio.run(main, Path(sys.argv[1]), sys.argv[2])
