"""A simulated host of one till, and the pruning of its answers."""

from clusterkit.durable.answers.expiry import prune
from tests.durable.tries import STORE, Tries, till_with


class Shop(Tries):
    """One simulated host with the entity `till/a`."""

    @classmethod
    async def open(cls, sim, **options):
        runs = []
        till = till_with(runs)
        node = await sim.start("h", entities=[till], store=STORE, **options)
        store = sim.store(STORE)
        shop = cls(node, lambda: store.execute("select wall_clock()")[0][0])
        shop.runs, shop.Till, shop.store = runs, till, store
        shop.ref = node.entity(till, "a")
        return shop

    def rows(self, prefix=""):
        query = "select id, length(data) from ck_answer where id like :id order by id"
        return self.store.execute(query, id=prefix + "%")

    def version(self):
        return self.store.execute("select version from ck_state where kind = 'till'")

    @property
    def activation(self):
        return self.node._runtime.registry.get("till/a")


async def prune_now(node):
    clock = node._runtime.entities.durables.tables.clock
    await prune(node.store.database(), clock.surely_past())
