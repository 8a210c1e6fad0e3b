"""Asks a host's broker for slots, for tries that belong to no task."""

import trio

from clusterkit.store.limits.rows import Numbers, Waiter

ONE = Numbers(concurrency=1)


def broker_of(node):
    return node._runtime.entities.durables.limits


def ask(node, step, numbers=ONE, key="", name="api", on_change=lambda: None):
    waiter = Waiter("order", "k", 1, str(step), name)
    return broker_of(node).ask(waiter, key, numbers, 1, on_change)


async def until(condition, within=60):
    with trio.fail_after(within):
        while not condition():
            await trio.sleep(0.05)


async def reach(state, node, *args):
    changed = trio.lowlevel.ParkingLot()
    slot = ask(node, *args, on_change=changed.unpark_all)
    while slot.state != state:
        await changed.park()
    return slot


async def use(node, *args):
    """Take a slot and give it back; return when it was held."""
    slot = await reach("held", node, *args)
    slot.start()
    slot.close()
    return trio.current_time()
