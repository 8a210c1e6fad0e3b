"""The benchmark of many hosts, in a small ring with a partial mesh. Its times are virtual."""

from clusterkit.testing import simulate
from tests.bench.hosts import Cluster
from tests.sim.partial_mesh import PARTIAL


def test_twice_the_hosts_join_with_at_most_five_times_the_bytes():
    sent = {}
    for size in 12, 24:

        async def main(sim, size=size):
            cluster = Cluster(sim, size, PARTIAL)
            await cluster.join()
            sent[size] = cluster.figures["join"]["MB"]
            await cluster.end()

        simulate(main, seed=0)
    assert sent[24] <= 5 * sent[12]


def test_hosts_keep_their_counters_through_a_partition_and_restarts():
    async def main(sim):
        cluster = Cluster(sim, 8, PARTIAL)
        restarts = cluster.restart_some, cluster.restart_all
        for phase in cluster.join, cluster.split, *restarts:
            await phase()
            await cluster.count()
        assert cluster.figures["heal"]["false deaths"] == 0
        await cluster.end()

    simulate(main, seed=0)
