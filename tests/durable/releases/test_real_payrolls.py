"""Payrolls and queued runs on PostgreSQL, through kills and deploys."""

import os
import signal
from functools import partial

import pytest
import trio
from trio.to_thread import run_sync

from clusterkit import Rejected, StepFailed
from tests.durable.hosts import Hosts, until_hosted_by
from tests.durable.world import insist

from . import real_payrolls
from .real_payrolls import MONTHS, Bank

pytestmark = pytest.mark.timeout(600)

CHILDREN = int(os.environ.get("CLUSTERKIT_TEST_CHILDREN", "24"))

RELEASE = """
from tests.durable.releases.real_payrolls import release
from tests.durable.releases.real_shop import shorten_pauses

shorten_pauses()
Wage, Firm = release(is_bad={})
"""

LEFT = "select key from ck_task union all select key from ck_post"
STUCK = "select 1 from ck_answer where id like 's%+(stuck)%' and key like 'cancelled%'"

_, Firm = real_payrolls.release(is_bad=False)


@pytest.fixture
def database(postgres):
    """The URL of an empty database, and a function that runs SQL in it."""
    postgres.execute(f"create database {(name := postgres.fresh_name())}")
    return postgres.url(name), partial(postgres.execute, database=name)


async def until(condition):
    with trio.fail_after(120):
        while not await run_sync(condition):
            await trio.sleep(0.05)


async def test_each_debit_has_one_credit_or_one_refund(tmp_path, database):
    url, query = database
    bank, names = Bank(tmp_path), ["one", "two"]
    for release in "good", "bad":
        (tmp_path / f"{release}.py").write_text(RELEASE.format(release == "bad"))

    async def start(name, release):
        await hosts.start(name, f"{release}:Wage", f"{release}:Firm")

    with Hosts(tmp_path, url) as hosts:
        for name in names:
            await start(name, "good")
        async with hosts.client() as client:
            await until_hosted_by(client, "wage", [*"abcdefghijkl"], names)
            firm = client.entity(Firm, "acme")
            keys = {m: await firm.post(Firm.pay, m, CHILDREN) for m in MONTHS}
            await until(lambda: bank.count("paid", "debit") >= CHILDREN / 4)
            await hosts.end("one", signal.SIGKILL)

            await until(lambda: bank.count("cancelled", "debit") >= CHILDREN / 2)
            await start("one", "bad")
            await hosts.end("two")
            await until(lambda: query(STUCK))
            await insist(firm.call, Firm.withdraw, keys["cancelled"])
            await until(lambda: bank.count("cancelled", "bug"))
            await start("two", "good")
            await hosts.end("one", signal.SIGKILL)

            await until(lambda: not query(LEFT))
            result = partial(firm.within(60).result, Firm.pay)
            assert await result(key=keys["paid"]) == CHILDREN
            with pytest.raises(StepFailed, match="Cancelled"):
                await result(key=keys["cancelled"])
            with pytest.raises(Rejected, match="closed"):
                await result(key=keys["refused"])

    ends = bank.audit()
    print(dict(ends))  # noqa: T201
    assert ends["paid", "credit"] == CHILDREN
    assert ends["cancelled", "refund"]
    assert ends["refused", "refund"]
    assert not query("select 1 from ck_answer where id like 's%'")
