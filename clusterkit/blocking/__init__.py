"""clusterkit for programs without an event loop, such as Flask, Django and scripts.

    from clusterkit import blocking

    node = blocking.process_node("web-{host}-{pid}", port=0, seeds=["hub@10.0.0.5:7022"])


    @app.get("/add/<int:n>")
    def add(n):
        return {"total": node.ref(Counter, "counter", at="hub").call(Counter.add, n)}

The node runs in a thread of its own, and so do its actors, on trio or on asyncio. Any
thread may use it, and each call blocks the thread that makes it. A program without actors
of its own uses `process_client` or `create_client`.
"""

from clusterkit.blocking.client import BlockingClient as BlockingClient
from clusterkit.blocking.creation import (
    create_client as create_client,
    create_cluster as create_cluster,
)
from clusterkit.blocking.node import BlockingNode as BlockingNode
from clusterkit.blocking.process_node import (
    ProcessClient as ProcessClient,
    ProcessNode as ProcessNode,
    process_client as process_client,
    process_node as process_node,
)
from clusterkit.blocking.processes import in_process as in_process
from clusterkit.blocking.ref import (
    BlockingIdempotentRef as BlockingIdempotentRef,
    BlockingRef as BlockingRef,
)
from clusterkit.blocking.subscription import (
    BlockingSubscription as BlockingSubscription,
)
from clusterkit.blocking.transaction import using as using
from clusterkit.node import by_need as _by_need

# As in `blocking.store.BlockingTable`.
_by_need.offer(__name__, locks="blocking.locks", store="blocking.store")
