"""The modules that `blocking` imports by need, in the way of `node/by_need.py`."""

from typing import TYPE_CHECKING

from clusterkit.node.by_need import offer

if TYPE_CHECKING:
    from clusterkit.blocking import locks, store
    from clusterkit.transactions import post_insert

offer(
    __name__,
    locks="blocking.locks",
    store="blocking.store",
    post_insert="transactions.post_insert",
)
