"""The modules that `aio` imports by need, in the way of `node/by_need.py`."""

from typing import TYPE_CHECKING

from clusterkit.node.by_need import offer

if TYPE_CHECKING:
    from clusterkit.aio import locks, store, tasks
    from clusterkit.transactions import post_insert

offer(
    __name__,
    locks="aio.locks",
    store="aio.store",
    tasks="aio.tasks",
    post_insert="transactions.post_insert",
)
