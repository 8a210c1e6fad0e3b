"""The searches of a host that starts cost the same, however many tasks are parked."""

from clusterkit.entities.reminders import sql
from clusterkit.entities.reminders.rows import COUNTS
from clusterkit.sagas.recovery import unknown_tasks
from clusterkit.store.search.index_build import build
from clusterkit.store.setup.preparation import prepare_addition
from clusterkit.store.setup.schema import ADDITIONS
from clusterkit.store.tasks.indexes import ACTIVE_INDEX, ALARM_INDEX, PARKED_INDEX
from tests.store.nodes import node_with

NOW, PARKED = 10**15, 3000
ROWS = f"""with recursive n(i) as (select 1 union all select i + 1 from n where i < {PARKED})
insert into"""
FILL = (
    f"""{ROWS} ck_task select 'order', 'k' || i, 1, 'work/steps', '', 'parked', 1, 0, 0,
    :data from n""",
    f"""{ROWS} ck_reminder select 'order/tasks', 'k' || i, '1', {NOW} + i, 0,
    {-COUNTS} * ({NOW} - i), {NOW} + i from n""",
)


def searches(transaction):
    """Return whether the search of the tasks, and that of the alarms, reads pages."""
    page, _ = unknown_tasks._page("order", {"work"}, None, "", -1, transaction)
    _, after = sql.ahead("order/tasks", ("", ""), NOW, 10, transaction)
    return bool(page), after is not None


def rows_read(transaction):
    return transaction.execute(
        "select sum(pg_stat_get_xact_tuples_returned(oid)) from pg_class "
        "where relname ~ '_(task|reminder)'"
    )[0][0]


async def test_only_a_suspect_row_causes_a_search(store_url):
    def fill(transaction):
        for addition in ADDITIONS:
            prepare_addition(addition, transaction, store_url)
        for statement in FILL:
            transaction.execute(statement, data=b"")
        assert searches(transaction) == (True, True)

    def check(transaction):
        def after(change):
            transaction.execute(f"update {change} where key = 'k999'")
            return searches(transaction)

        if transaction.dialect.engine == "postgresql":
            before = rows_read(transaction)
            searches(transaction)
            assert 0 < rows_read(transaction) - before < 10
        assert searches(transaction) == (False, False)
        assert after("ck_reminder set retry = due + 1") == (False, False)
        assert after("ck_reminder set retry = due * 2") == (False, True)
        assert after("ck_reminder set retry = due + 1, stamp = stamp * 2")[1]
        assert after("ck_reminder set retry = due")[1]
        assert after("ck_task set name = 'zap'")[0]
        assert after("ck_task set state = 'running'")[0]

    async with node_with(store_url, timeout=60) as node:
        database = node.store.database()
        await database.transact(fill)
        for index in (ACTIVE_INDEX, PARKED_INDEX, ALARM_INDEX):
            await build(index, database)
        await database.transact(check)
