"""Concurrent calls to several nodes: order, failures and duration."""

import trio
import trio.testing

from clusterkit.errors import NodeDown
from clusterkit.node.multi_call import Answer, gather


async def test_answers_have_the_order_of_the_nodes(autojump_clock):
    async def ask(node):
        await trio.sleep({"a": 3, "b": 1, "c": 2}[node])
        return node.upper()

    answers = await gather(["a", "b", "c"], ask)
    assert answers == [Answer("a", "A"), Answer("b", "B"), Answer("c", "C")]
    assert trio.current_time() == 3  # the slowest, not the sum


async def test_a_failure_does_not_affect_other_answers():
    error = NodeDown("b is down")

    async def ask(node):
        if node == "b":
            raise error
        return 1

    good, bad, last = await gather(["a", "b", "c"], ask)
    assert (good.ok, bad.ok, last.ok) == (True, False, True)
    assert bad.error is error
    assert bad.value is None


async def test_a_node_that_is_named_twice_is_called_twice():
    asked = []

    async def ask(node):
        asked.append(node)
        return len(asked)

    answers = await gather(["b", "b"], ask)
    assert sorted(answer.value for answer in answers) == [1, 2]


async def test_no_nodes_give_no_answers():
    async def ask(node):
        raise AssertionError(node)

    assert await gather([], ask) == []
