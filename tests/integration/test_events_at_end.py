"""A loop over events inside the node's block: it ends with the node."""

import trio
import trio.testing

from clusterkit import create_cluster, web


async def _ends_inside_the_block(cluster):
    ended = []

    async def watch(node):
        async with node.events() as events:
            async for _ in events:
                pass
        ended.append(node.phase)

    with trio.fail_after(30):
        async with cluster as node, trio.open_nursery() as nursery:
            nursery.start_soon(watch, node)
            await trio.testing.wait_all_tasks_blocked()
            await node.shutdown()
    assert ended == ["ended"]


async def test_a_loop_over_events_ends_with_a_node():
    await _ends_inside_the_block(create_cluster("foo", port=0, cookie="x"))


async def test_a_loop_over_events_ends_with_a_node_over_http():
    url = "http://127.0.0.1:9"
    await _ends_inside_the_block(web.create_http_cluster("foo", url, cookie="x"))
