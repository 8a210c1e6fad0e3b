"""An operator removes a real host, which keeps running with the PostgreSQL of its ring."""

import re
import sys
from functools import partial

import httpx
import pytest
import trio

from clusterkit import create_client
from tests.durable.hosts import COOKIE, Hosts, environment, until_hosted_by
from tests.promises import Promise
from tests.waiting import TIMEOUT, eventually

pytestmark = pytest.mark.timeout(600)

APP = """
from pathlib import Path
import trio
from clusterkit import DurableEntity, call, task

class Report(DurableEntity[str], kind="report"):
    @call
    async def begin(self) -> None:
        await self.write.start()

    @task(durable=True, attempts=1)
    async def write(self, run) -> None:
        with open(f"{self.key}.starts", "a") as file:
            file.write(self.node.name)
        while not Path("finish").exists():
            await trio.sleep(0.1)

    @write.ended
    def written(self, run) -> None:
        self.state = str(run.outcome)

    @call(read_only=True)
    def outcome(self) -> str:
        return self.state
"""

KEYS = [f"k{number}" for number in range(18)]


async def command(address, *words):
    """Run `cluster-cli` against the host at this address."""
    options = ["-H", "127.0.0.1", "-p", address.rpartition(":")[2], "--timeout", "60"]
    return await trio.run_process(
        [sys.executable, "-m", "clusterkit", *options, *words],
        env=environment(),
        check=False,
    )


def starts(folder):
    """Return, for each key, the hosts on which its task has started, one letter each."""
    files = folder.glob("*.starts")
    return {file.stem: names for file in files if (names := file.read_text())}


async def logged(folder, name, pattern):
    log = folder / f"{name}.log"
    return await eventually(lambda: re.search(pattern, log.read_text()))


async def readiness(folder, name):
    url = (await logged(folder, name, r"http_serving url=(\S+)\s"))[1]
    async with httpx.AsyncClient(timeout=TIMEOUT, trust_env=False) as http:
        return await http.get(f"{url}/readyz")


async def outcome_of(client, key):
    with trio.fail_after(120):
        while not (outcome := await client.call(f"report/{key}", "outcome")):
            await trio.sleep(0.05)
    return outcome


@Promise("only-crashes-use-attempts")
async def test_a_removed_host_leaves_the_tasks_alone_and_is_not_ready(
    tmp_path, postgres_url, monkeypatch
):
    (tmp_path / "reports.py").write_text(APP)
    monkeypatch.setenv("CLUSTERKIT_HTTP", "127.0.0.1:0")
    # On a busy machine, a slow host must not count as lost: that would use up an attempt.
    for name in "DEAD_AFTER", "PROBE_TIMEOUT", "DRAIN_TIMEOUT":
        monkeypatch.setenv(f"CLUSTERKIT_CONFIG_{name}", "60")
    readyz = partial(readiness, tmp_path)

    with Hosts(tmp_path, postgres_url) as hosts:
        await hosts.start_all("ab", "reports:Report")
        for name in "ab":
            await logged(tmp_path, name, "hosts_changed hosts=a,b")
        nodes = [hosts.addresses["a"]]
        async with create_client("web", nodes=nodes, cookie=COOKIE) as client:
            await until_hosted_by(client, "report", KEYS, "ab")
            owners = {key: client.owner(key, kind="report").id for key in KEYS}
            for key in KEYS:
                await client.call(f"report/{key}", "begin")
            await eventually(lambda: starts(tmp_path) == owners)
            assert (await readyz("b")).status_code == 200

            assert (await command(hosts.addresses["a"], "remove", "b")).returncode == 0
            await logged(tmp_path, "b", "removed_from_ring")
            answer = await readyz("b")
            assert answer.status_code == 503
            assert "removed from its ring" in answer.text
            assert (await readyz("a")).status_code == 200

            # If b owned the keys, this call would take a task from a at once.
            of_a = next(f"report/{key}" for key in KEYS if owners[key] == "a")
            refused = await command(hosts.addresses["b"], "call", of_a, "outcome")
            assert refused.returncode == 1

            expected = {key: "a" if owners[key] == "a" else "ba" for key in KEYS}
            await eventually(lambda: starts(tmp_path) == expected)
            (tmp_path / "finish").touch()
            assert {await outcome_of(client, key) for key in KEYS} == {"done"}
            assert starts(tmp_path) == expected
            assert (await readyz("b")).status_code == 503
