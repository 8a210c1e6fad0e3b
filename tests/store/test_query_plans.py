"""No statement reads rows that it has no business with, in tables of 200,000 rows.

That holds before the first ANALYZE of PostgreSQL, too, and for a batch of posts in a table
that was empty at its last one. No statement depends on the server's formats. A new statement
fails this test until `plans_workload` runs it.
"""

import json
import re
from contextlib import suppress

import msgpack
import pytest
import trio

from clusterkit import DurableEntity, call, create_cluster
from clusterkit.store.setup.migrations import QUEUES
from clusterkit.store.setup.preparation import prepare_addition
from clusterkit.store.setup.schema import ADDITIONS, SQL_ID_INDEX
from tests.durable.posts.backlogs import until_gone
from tests.operation.cli.conftest import cli, home, start_node  # noqa: F401
from tests.store import plans
from tests.store.nodes import node_with, together
from tests.store.plans_rows import fill
from tests.store.plans_workload import hurry, play
from tests.store.postgres import Postgres
from tests.store.presets import FORMATS, preset
from tests.waiting import eventually

MAY_SCAN = {
    r"^create index": "A build reads its table, once.",
    r"from ck_post where (kind = \S+ and )?(id = \S+ and )?due \+ 0 >= \S+ order by id": (
        "`posts` without a key sorts the posts that it selects. An index on `id` would "
        "slow each post down."
    ),
    r"due = 0 and id >= \S+ and sender not in": (
        "A receiver that is woken passes its own blocked posts. No index has the sender."
    ),
    r"from ck_reminder .* \(stamp & 15\) <> 0": (
        "`reminders --failed` searches. It is no periodic work."
    ),
    r"(substr\(task_key, 1,|w\.task = ck_task\.id).* order by": (
        "`tasks --parent` and `--waits-for` search. An index would slow each task down."
    ),
    r"from ck_wait where .* or ticket > .* order by since, ticket limit": (
        "It sorts the steps with one `since`. Outside of this test, one batch has added them."
    ),
    r"from ck_limit_line where .* order by waiting desc": (
        "`limits show` sorts the keys of a limit. An index on their counts would slow "
        "each step down."
    ),
    r"from ck_limit_pause where .* order by shown": "It also sorts the paused keys.",
    r"from ck_state where kind = \S+ and key >= \S+ and key < \S+ and value is not null": (
        "A list of keys passes the tombstones within its prefix, which stay for a day. An "
        "index without them would end updates in place."
    ),
    r"from ck_state where kind = \S+ and key >= \S+ order by key limit 1 offset": (
        "The check for older rows skips `SPAN` keys with each request, and never more."
    ),
}
"""Patterns of the statements that may read many rows, and the reason."""

NOT_RUN = {
    r"^store/dialect.py": "It is a part of other statements.",
    r"^cli/entity/spool.py": "It runs on a temporary file, not on the store.",
    plans.OF_DJANGO: "`django_app/test_query_plans.py` checks it.",
    r"^transactions/": "It runs on the application's connection.",
    r"^sagas/once_ids.py": "An error prints it for an operator.",
    r"^store/setup/sequences.py\S+ (select moved|select max.id. from ck_|update)": (
        "It runs once, after logical replication."
    ),
    r"insert into ck_format": "It runs before the tables have rows.",
    r"^store/setup/migrations.py\S+ insert": "Likewise, in this test.",
    r"max\(due\) - … from ck_post": "Only the simulator runs it.",
    r"select min\(pause\)": "Only the simulator runs it.",
    r"limit :page\) failing": "It needs a store without the index.",
    r"select 1 from ck_… limit 1 offset": "It needs a store without the index.",
}
"""Patterns of the statements that the workload leaves out, and the reason."""


async def filled(url):
    def work(transaction):
        for addition in ADDITIONS:
            prepare_addition(addition, transaction, url)
        QUEUES.apply(transaction)
        fill(transaction)

    async with node_with(url, timeout=100) as node:
        await node.store.database().transact(work)


def unexcused(texts, excuses):
    return [t for t in texts if not any(re.search(excuse, t) for excuse in excuses)]


def explain_all(server):
    # A host cannot read a sequence in this state, so it draws an id.
    server.execute("select setval('ck_post_id_seq', nextval('ck_post_id_seq'), false)")
    for name, value in plans.AUTO_EXPLAIN.items():
        server.execute(f"alter database postgres set {name} = '{value}'")


@pytest.mark.timeout(300)
async def test_no_statement_needs_statistics(
    postgres,
    start_node,  # noqa: F811
    cli,  # noqa: F811
    tmp_path,
    monkeypatch,
):
    with Postgres(postgres.programs) as server:
        server.set("autovacuum", "off")
        await filled(server.url())
        explain_all(server)
        preset(server, "database postgres", FORMATS)
        hurry(monkeypatch)
        await play(start_node, cli, server.url(), tmp_path)
        explained = plans.plans_in((server.folder / "log").read_text())

    assert len(explained) > 100
    scans = plans.scans_in_postgres(explained)
    if faults := [f"{scans[text]}: {text}" for text in unexcused(scans, MAY_SCAN)]:
        pytest.fail("\n\n".join(faults), pytrace=False)


@pytest.mark.timeout(300)
async def test_a_batch_of_posts_into_an_empty_table_is_read_in_pages(postgres):
    class Mail(DurableEntity[None], kind="mail"):
        @call
        def send(self) -> None:
            pass

    def insert(count):
        data = msgpack.packb(["send", "client", "sql", {}, [], {}]).hex()
        server.execute(f"""insert into ck_post (kind, key, due, sender, posted, tries, data)
            select 'mail', gen_random_uuid(), 0, 'sql', 0, 0, '\\x{data}'
            from generate_series(1, {count})""")

    def host():
        options = {"entities": [Mail], "store": server.url()}
        return create_cluster("host", port=0, cookie="test", **options)

    def pages_of_receivers():
        with suppress(json.JSONDecodeError):  # the server is still writing a plan
            found = plans.plans_in((server.folder / "log").read_text())
            return [one for one in found if "recursive receivers" in one["Query Text"]]

    with Postgres(postgres.programs) as server:
        server.set("autovacuum", "off")
        async with host() as node:
            insert(5)
            while not await node.store.database().transact(SQL_ID_INDEX.is_valid):
                await trio.sleep(0.05)
            await until_gone(node, "ck_post")
        server.execute("vacuum analyze ck_post")
        explain_all(server)
        insert(20_000)
        async with host():
            pages = await eventually(pages_of_receivers)

    assert plans.scans_in_postgres(pages) == {}


@pytest.mark.timeout(300)
async def test_no_statement_grows_with_the_tables(
    postgres,
    start_node,  # noqa: F811
    cli,  # noqa: F811
    tmp_path,
    monkeypatch,
):
    file = str(tmp_path / "app.db")
    with Postgres(postgres.programs) as server:  # its log has only these plans
        assert await together(filled(file), filled(server.url())) == [None, None]
        server.execute("vacuum analyze")
        explain_all(server)
        recorder = plans.Recorder(monkeypatch)
        hurry(monkeypatch)
        for url in (file, server.url()):
            await play(start_node, cli, url, tmp_path)
        explained = plans.plans_in((server.folder / "log").read_text())

    assert len(explained) > 100
    scans = plans.scans_in_postgres(explained) | recorder.scans_in_sqlite()
    never_run = recorder.never_run()
    faults = [f"{scans[text]}: {text}" for text in unexcused(scans, MAY_SCAN)]
    faults += [f"never run: {text}" for text in unexcused(never_run, NOT_RUN)]
    faults += [
        f"no statement needs the exception {excuse}"
        for excuses, texts in ((MAY_SCAN, scans), (NOT_RUN, never_run))
        for excuse in excuses
        if not any(re.search(excuse, text) for text in texts)
    ]
    if faults:
        pytest.fail("\n\n".join(faults), pytrace=False)
