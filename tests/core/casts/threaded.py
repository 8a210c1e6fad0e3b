"""Plays a program on real nodes, with a thread for each source.

The simulator runs no threads. Here progress decides when a node restarts, not the clock.
"""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from threading import Condition

from clusterkit import Config, blocking
from tests.core.casts.actors import options_of
from tests.core.casts.ledger import Ledger, Sender
from tests.core.casts.programs import CLIENT

PATIENCE = 60.0
"""Seconds after which a missing cast is lost. Only a run that fails waits so long."""


class SharedLedger(Ledger):
    """A ledger for whose changes a thread can wait."""

    def __init__(self, program):
        super().__init__(program, time.monotonic, is_simulated=False)
        self.changed = Condition()

    def tell(self, *words):
        with self.changed:
            super().tell(*words)
            self.changed.notify_all()

    def wait_for(self, condition):
        with self.changed:
            self.changed.wait_for(condition, PATIENCE)


def play_with_threads(program, folder):
    """Play a program whose state files are in `folder`; return its ledger."""
    ledger = SharedLedger(program)
    with ledger.reading_log():
        Stage(ledger, folder).play()
    return ledger


class Stage:
    def __init__(self, ledger, folder):
        self.ledger, self.program, self.folder = ledger, ledger.program, folder
        self.options = {"cookie": "test", "config": Config(**dict(self.program.config))}
        self.nodes, self.blocks = {}, {}

    def play(self):
        ledger, program = self.ledger, self.program
        total = sum(source.count for source in program.sources)
        with ExitStack() as stack, ThreadPoolExecutor(len(program.sources)) as pool:
            for name in program.nodes:
                self.blocks[name] = stack.enter_context(ExitStack())
                self.start(name, port=0)
            addresses = [node.address for node in self.nodes.values()]
            self.nodes[CLIENT] = stack.enter_context(
                blocking.create_client(CLIENT, nodes=addresses, **self.options)
            )
            ledger.begin_run(CLIENT)
            feeding = [
                pool.submit(self.feed, f"source{number}", source)
                for number, source in enumerate(program.sources)
            ]
            for event in program.events:
                ledger.wait_for(lambda: len(ledger.casts) >= total // 3)
                self.restart(event.node)
            for each in feeding:
                each.result()
            ledger.wait_for(ledger.is_settled)
            for name in program.nodes:
                ledger.run_of(name).read_counts(self.nodes[name].statistics())
            ledger.is_closed = True

    def start(self, name, port):
        run = self.ledger.begin_run(name)
        others = [self.nodes[n] for n in self.program.nodes if n in self.nodes]
        self.nodes[name] = node = self.blocks[name].enter_context(
            blocking.create_cluster(
                name,
                "127.0.0.1",
                port,
                state=self.folder / name,
                **self.options,
                **options_of(name, self.ledger),
            )
        )
        for other in others:
            node.meet(other.address)
        run.known = self.ledger.now()

    def restart(self, name):
        run, port = self.ledger.run_of(name), self.nodes.pop(name).port
        run.ending = self.ledger.now()
        self.ledger.tell(name, "begins its shutdown")
        self.blocks[name].close()
        run.ended = self.ledger.now()
        self.start(name, port)

    def feed(self, name, source):
        node, address = self.nodes[source.via], self.program.address(source.to)
        sender = Sender(name, self.ledger.run_of(source.via), "outside")
        for _ in range(source.count):
            with self.ledger.casting(sender, source.to, "put", source.size) as cast:
                node.cast(address, "put", cast.number, bytes(source.size))
