"""Entities on real engines."""

from clusterkit.entities.saving.revalidation import close_stale
from tests.entities.carts import Cart, cart, counts, each
from tests.marks import also_pooled
from tests.promises import Promise
from tests.store.nodes import node_with
from tests.waiting import until

KEYS = ["alice@example.com", 'a/b "c" \\ %s :kind', "鍵 🙂", "007", "null"]


@Promise("save-is-never-lost")
@also_pooled
async def test_values_outlive_their_node_and_stale_entities_end(store_url):
    async with node_with(store_url, entities={"cart": Cart}) as node:
        await each(KEYS, lambda key: cart(node, key).call(Cart.add, key))
    async with node_with(store_url, entities={"cart": Cart}) as node:
        for key in KEYS:
            assert await cart(node, key).call(Cart.buy, 1) == [key, 1]
        await cart(node, "never saved").call(Cart.get)
        version, _ = await node.store.load("cart", KEYS[1])
        await node.store.save("cart", KEYS[1], version, ["other"])
        host = node._optional.entities
        await close_stale(host, host.kinds["cart"])
        await until(lambda: counts(node).active <= len(KEYS))
        assert counts(node).active == len(KEYS)
        assert await cart(node, KEYS[1]).call(Cart.get) == ["other"]
