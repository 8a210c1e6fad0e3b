"""Rejected writes to `node.state` change neither values nor their `ttl`."""

from __future__ import annotations

import pytest
import trio

from clusterkit.core.replica import Summary
from clusterkit.core.state_validation import size_of
from clusterkit.errors import EncodeError, MessageTooLarge
from clusterkit.testing.sim import simulate


@pytest.mark.parametrize("value", [bytes(40_000), bytes(32_000)], ids=["one", "all"])
def test_a_write_beyond_the_limits_changes_no_ttl(sim_seed, value):
    async def main(sim):
        a = await sim.start("a")
        a.state.set("stays", 1)
        a.state.set("ends", 1, ttl=5)
        for n in range(8):
            a.state.set(f"k{n}", bytes(32_000))
        with pytest.raises(MessageTooLarge):
            a.state.set("stays", value, ttl=1)
        with pytest.raises(MessageTooLarge):
            a.state.set("ends", value)
        with pytest.raises(MessageTooLarge):
            a.state.set("new", value, ttl=1)
        await trio.sleep(10)
        assert a.state.get("stays") == 1
        assert a.state.get("ends") is None
        a.state.delete("k0")
        a.state.set("new", 1)
        await trio.sleep(10)
        assert a.state.get("new") == 1

    simulate(main, seed=sim_seed)


def test_a_value_that_cannot_be_encoded_changes_no_ttl(sim_seed):
    async def main(sim):
        a = await sim.start("a")
        a.state.set("stays", 1)
        with pytest.raises(EncodeError):
            a.state.set("stays", object(), ttl=1)
        await trio.sleep(5)
        assert a.state.get("stays") == 1

    simulate(main, seed=sim_seed)


def test_the_room_used_is_that_of_the_present_keys(sim_seed):
    """However often they were written, deleted or expired, and after false claims."""

    async def main(sim):
        a = await sim.start("a")
        store = a.state._store
        for n in range(300):
            key = f"k{sim.rng.randrange(20)}"
            if sim.rng.random() < 0.3:
                a.state.delete(key)
            else:
                ttl = sim.rng.choice((None, 0.5))
                a.state.set(key, bytes(sim.rng.randrange(100)), ttl=ttl)
            if n % 50 == 0:
                store.known.defend(Summary(a.incarnation + n, 10**6, 0))
            await trio.sleep(0.05)
        own = list(store.known.own)
        assert (store._keys, store._bytes) == (len(own), sum(map(size_of, own)))

    simulate(main, seed=sim_seed)
