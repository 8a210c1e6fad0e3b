"""A simulation of whole nodes depends on its seed only, in this process and others."""

from __future__ import annotations

import os
import subprocess
import sys
from functools import partial
from pathlib import Path
from threading import Thread

import pytest
import trio

import clusterkit
from clusterkit import DurableEntity, GenServer, call, cast, saga
from clusterkit.errors import ClusterError, ConfigError
from clusterkit.testing.sim import PORT, simulate
from tests.promises import Promise

NAMES = ("anna", "bert", "cleo")


class Tally(GenServer):
    """Counts words, asks other nodes for their counts, and crashes at times."""

    def __init__(self, sim):
        self.sim, self.counts = sim, {}

    @cast
    async def add(self, word):
        self.counts[word] = self.counts.get(word, 0) + 1
        self.sim.trace(f"{self.node.name} {word} {self.counts[word]}")
        if self.counts[word] % 17 == 0:
            raise ValueError(word)

    @call(concurrent=True)
    async def total(self, depth):
        if depth == 0:
            return sum(self.counts.values())
        answers = await self.node.multi_call(None, "tally", "total", depth - 1)
        return sum(answer.value for answer in answers if answer.ok)


async def everything(sim):
    """Use rings, calls, casts, monitors and timers, with a crash and a partition."""
    for name in NAMES:
        await sim.start(name, actors={"tally": lambda: Tally(sim)}, disk=name != "cleo")
    for name in NAMES[1:]:
        await sim.nodes[name].meet(f"{NAMES[0]}@{NAMES[0]}:{PORT}")
    async with trio.open_nursery() as nursery:
        for i in range(6):
            nursery.start_soon(talk, sim, f"word{i}")
        nursery.start_soon(disturb, sim)
    await sim.converged()
    for host, node in sim.nodes.items():
        sim.trace(
            f"{host} {node.ring.weights()} {node.gossip.clock} {node.statistics()}"
        )


async def talk(sim, word):
    for _ in range(40):
        await trio.sleep(sim.rng.random() * 0.5)
        nodes = list(sim.nodes.values())
        node, peer = sim.rng.choice(nodes), sim.rng.choice(NAMES)
        with trio.move_on_after(1):  # a process that crashes does not answer
            try:
                await node.cast(f"tally@{peer}", "add", word)
                total = await node.call(f"tally@{peer}", "total", 1, timeout=0.5)
                sim.trace(f"{node.name} {word} {total}")
            except (ClusterError, RuntimeError) as error:
                sim.trace(f"{node.name} {word} {type(error).__name__}")


async def disturb(sim):
    await trio.sleep(1)
    sim.loss(*NAMES[:2], 0.1)
    await sim.nodes["anna"].gossip.insert("dora@dora:1")
    await trio.sleep(1)
    await sim.crash("bert")
    sim.partition({"anna"}, {"cleo", "bert"})
    await trio.sleep(2)
    await sim.restart("bert")
    sim.heal()
    sim.cut("cleo", "anna", half_open=True)
    await trio.sleep(3)
    await sim.stop("cleo")
    await sim.restart("cleo")
    await sim.nodes["anna"].gossip.remove("dora")


@Promise("simulator-repeats-seed")
def test_a_run_of_trio_in_another_thread_does_not_change_the_trace():
    async def race(note):
        async def one(i):
            note(str(i))

        async with trio.open_nursery() as nursery:
            for i in range(20):
                nursery.start_soon(one, i)

    async def main(threads, sim):
        for _ in range(threads):
            thread = Thread(target=trio.run, args=(race, len))
            thread.start()
            thread.join()
        await race(sim.trace)

    alone, beside = (simulate(partial(main, n), seed=0).lines for n in (0, 1))
    assert alone == beside


def trace_in_new_process(seed, hash_seed):
    root = Path(clusterkit.__file__).parents[1]
    path = os.pathsep.join([str(root), os.environ.get("PYTHONPATH", "")])
    done = subprocess.run(
        [sys.executable, __file__, str(seed)],
        env={**os.environ, "PYTHONHASHSEED": str(hash_seed), "PYTHONPATH": path},
        capture_output=True,
        text=True,
        check=True,
        timeout=60,
    )
    return done.stdout.splitlines()


@Promise("simulator-repeats-seed")
@pytest.mark.parametrize("seed", [1, 2])
def test_nodes_give_the_same_trace_in_every_process(seed):
    here = list(simulate(everything, seed=seed).lines)
    for hash_seed in (1, 2):
        assert trace_in_new_process(seed, hash_seed) == here


@Promise("simulator-repeats-seed")
def test_nodes_give_the_same_trace_for_the_same_seed(sim_seed):
    first, second = (simulate(everything, seed=sim_seed) for _ in range(2))
    assert first.lines == second.lines
    assert len(first.lines) > 200


async def same_names(sim):
    """Meet a live node of the same name, which needs a tool's connection."""
    anna = await sim.start("anna")
    other = await sim.start("anna", host="elsewhere")
    for timeout in (1.0, 0.001):
        try:
            await other.meet(anna.address, timeout=timeout)
        except ClusterError as error:
            sim.trace(f"{type(error).__name__} {error}")


@Promise("simulator-repeats-seed")
def test_meeting_a_node_of_the_same_name_depends_on_the_seed_only():
    traces = [simulate(same_names, seed=1).lines for _ in range(3)]
    assert any("NameTaken" in line for line in traces[0])
    assert traces[0] == traces[1] == traces[2]


class Printer(DurableEntity[None], kind="printer"):
    @saga(public=True, queue=True)
    async def work(self, run) -> None:
        pass

    @call
    async def forward(self):
        run_key = await self.node.entity(Printer, "other").post(Printer.work)
        return run_key, self.message_id


@Promise("simulator-repeats-seed")
def test_run_keys_and_message_ids_depend_on_the_seed_only():
    async def main(sim):
        node = await sim.start("a", entities=[Printer], store="app.db")
        ref = node.entity(Printer, "k")
        ids.append([await ref.post(Printer.work), *await ref.call(Printer.forward)])

    ids = []
    for seed in 1, 1, 2:
        simulate(main, seed=seed)
    first, again, other = ids
    assert first == again
    assert len({*first, *other}) == 6


def test_nodes_give_another_trace_for_another_seed():
    assert len({simulate(everything, seed=seed).hash for seed in range(4)}) == 4


def test_a_host_without_a_former_node_cannot_be_restarted():
    async def main(sim):
        with pytest.raises(ConfigError, match="no node has run on host nowhere"):
            await sim.restart("nowhere")

    simulate(main)


if __name__ == "__main__":
    sys.stdout.write("\n".join(simulate(everything, seed=int(sys.argv[1])).lines))
