"""The brokers of several hosts, with tries that belong to no task."""

import trio

from clusterkit.store.limits.rows import Numbers, Waiter
from tests.durable.tasks.sagas import Saga
from tests.store.nodes import node_with, together

ONE = Numbers(concurrency=1)


def broker_of(node):
    return node._runtime.entities.durables.limits


def ask(node, step, numbers=ONE, key="", name="api"):
    waiter = Waiter("order", "k", 1, str(step), name)
    return broker_of(node).ask(waiter, key, numbers, 1, lambda: None)


async def until(condition, within=60):
    with trio.fail_after(within):
        while not condition():
            await trio.sleep(0.01)


async def use(node, step, numbers, key="", name="api"):
    """Take a slot and give it back; return when it was held."""
    slot = ask(node, step, numbers, key, name)
    await until(lambda: slot.is_valid)
    slot.start()
    slot.close()
    return trio.current_time()


async def test_hosts_create_the_tables_at_once_and_leave_them_empty(store_url):
    numbers, entities = Numbers(2, per_key=1, per_host=2), [Saga(None).cls]
    async with node_with(store_url, entities=entities) as a:
        times = await together(*(use(a, n, numbers, str(n % 7)) for n in range(30)))
        assert {type(time) for time in times} == {float}
        await until(lambda: not broker_of(a).is_sending)
        for table in ("limit", "limit_line", "wait"):
            assert await a.store.database().read(f"select * from ck_{table}") == []
