"""What the tests of saved carts look at."""

import logging

STORE = "app.db"


async def row(node, key="k"):
    return (await node.store.load("cart", key))[1]


def errors(caplog):
    return [r.event for r in caplog.records if r.levelno >= logging.ERROR]
