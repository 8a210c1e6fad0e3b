"""Payrolls and queued runs on PostgreSQL: through kills and deploys, and a host of 0.4.0."""

import os
import shutil
import signal
from collections import defaultdict
from functools import partial

import pytest
import trio
from trio.to_thread import run_sync

from clusterkit import Rejected, StepFailed
from clusterkit.errors import NoSuchRun
from clusterkit.sagas.task_record import tail_of
from tests.durable.hosts import Hosts, until_hosted_by
from tests.durable.world import insist

from . import real_payrolls, real_transfers
from .real_payrolls import MONTHS, Bank
from .real_transfers import CASES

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
RECORDS = "select key, data from ck_task where name like 'transfer%'"
NEWER = "select * from ck_task where name like '%/run%' order by key, id"

Account, Payroll = real_transfers.release("new")
_, Firm = real_payrolls.release(is_bad=False)

PARENTS = "group", "gather"

LATE = {"late", "late waits"}
"""A parent and its child, whose cancel reaches the host of 0.4.0."""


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


def transfers(*cases):
    """Return the keys of those that a parent asks to end, or else a call."""
    return {f"{asker} {case}" for asker in (*PARENTS, "alone") for case in cases}


def children(*cases):
    """Return the keys of those that a parent asks to end."""
    return {f"{parent} {case}" for parent in PARENTS for case in cases}


class Handover:
    """One host at a time, in the stages of `real_transfers`."""

    def __init__(self, folder, hosts, query):
        self.folder, self.hosts, self.query = folder, hosts, query
        (folder / "acts").touch()
        shutil.copy(real_transfers.__file__, folder)

    async def start(self, stage, kinds=("Account", "Payroll"), **options):
        (self.folder / f"{stage}.py").write_text(
            f"from real_transfers import release\nAccount, Payroll = release({stage!r})"
        )
        await self.hosts.start("one", *(f"{stage}:{k}" for k in kinds), **options)

    def _tries(self):
        lines = (self.folder / "acts").read_text().split("\n")[:-1]
        return [line.split(",") for line in lines]

    def acts(self):
        """Return by key what has happened, once for each id, with the stage of its first try."""
        first, acts = {}, defaultdict(list)
        for key, what, id_, stage in self._tries():
            first.setdefault((key, what, id_), stage)
        for (key, what, _), stage in first.items():
            acts[key].append(f"{stage} {what}")
        return dict(acts)

    async def until_tried(self, stage, what, keys):
        await until(
            lambda: (
                keys <= {k for k, w, _, s in self._tries() if (s, w) == (stage, what)}
            )
        )

    def asked(self):
        return {key for key, data in self.query(RECORDS) if tail_of(bytes(data)).asked}

    def left(self):
        return {key for (key,) in self.query(LEFT)}

    async def fill(self, client):
        """Leave asked sagas, waiting parents and a line; return the keys of its runs."""
        account, payroll = (
            partial(client.entity, Account),
            partial(client.entity, Payroll),
        )
        await until_hosted_by(client, "account", ["line"], ["one"])
        keys = [await account("line").post(Account.pay, n) for n in range(4)]
        for parent in PARENTS:
            await payroll(parent).post(Payroll.pay, [*CASES, "refused"])
        await payroll("late").post(Payroll.pay, ["waits"])
        for case in CASES:
            await account(f"alone {case}").post(Account.transfer)
        await self.until_tried("new", "debit", {*transfers(*CASES), "late waits"})
        for parent in PARENTS:
            await account(f"{parent} refused").call(Account.refuse)
        for case in CASES:
            await account(f"alone {case}").call(Account.withdraw)
        await self.until_tried("new", "refund", transfers("waits", "sleeps"))
        await until(lambda: self.asked() == transfers(*CASES))
        await until(lambda: not self.query("select 1 from ck_post"))
        return keys

    async def leave_posts(self, client):
        """Store a child's cancel and a queued post, whose kind has no host; return its key."""
        late = client.entity(Payroll, "late")
        await insist(late.call, Payroll.withdraw)
        key = await late.call(Payroll.send, "other", 9)
        await until(lambda: len(self.query("select 1 from ck_post")) == 2)
        return key


async def test_a_store_passes_to_the_former_release_and_back(
    tmp_path, database, release_without_holds
):
    url, query = database
    with Hosts(tmp_path, url) as hosts:
        team = Handover(tmp_path, hosts, query)
        await team.start("new")
        async with hosts.client() as client:
            keys = await team.fill(client)
            await hosts.end("one")
            await team.start("new", ["Payroll"])
            stored = await team.leave_posts(client)
            await hosts.end("one")

            newer = query(NEWER)
            await team.start("old", package=release_without_holds)
            for key in "line", *transfers("sleeps"):  # it loads them, and commits
                await insist(client.entity(Account, key).call, Account.refuse)
            await team.until_tried("old", "debit", {"alone lingers"})
            asked = {*children(*CASES), "alone sleeps", "alone lingers"}
            await until(lambda: team.left() == {"line", *LATE, *asked})
            await until(lambda: not query("select 1 from ck_post"))
            await hosts.end("one")
            assert query(NEWER) == newer
            assert team.asked() == asked

            await team.start("back")
            await until(lambda: team.left() == LATE)  # 0.4.0 has dropped that cancel
            await insist(client.entity(Account, "late waits").call, Account.refuse)
            await until(lambda: not team.left())
            line, other = (client.entity(Account, key) for key in ("line", "other"))
            results = [await line.within(60).result(Account.pay, key=k) for k in keys]
            assert results == [0, 1, 2, 3]
            with pytest.raises(NoSuchRun):
                await other.within(60).result(Account.pay, key=stored)

    refunded = *transfers("waits", "sleeps"), "group refused", "gather refused"
    assert team.acts() == {
        **{key: ["new debit", "new refund"] for key in refunded},
        **{key: ["new debit", "back refund"] for key in transfers("lingers")},
        "line": ["new run 0", "back run 1", "back run 2", "back run 3"],
        "other": ["old run 9"],
        # 0.4.0 leaves each child to the release that comes back.
        **{key: ["new debit", "back refund"] for key in children("debits")},
        "late waits": ["new debit", "back refund"],
        "late": ["back hook"],
        # It raises no request, and waits for no child that is asked to end.
        "alone debits": ["new debit", "old credit"],
        "group": ["old close", "old hook"],
        "gather": ["old hook"],
    }
