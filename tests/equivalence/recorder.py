"""Plays a world in the current folder's tree, and writes a *transcript* of each seed.

A transcript has each log event, each published event and each write to a store, with its
virtual time. Then come the trace with its checksum of all traffic, and the world's own record.

This is a script, so that it can serve a commit that lacks it. Its arguments are the world, and
log events to leave out. It reads a seed from each line of its input, and writes a line of JSON.
"""

import gc
import json
import logging
import re
import sys
from multiprocessing import get_context

from worlds import WORLDS

from clusterkit.cluster.event_bus import EventBus
from clusterkit.sagas.steps import divergence
from clusterkit.testing import runner
from clusterkit.testing.store import MemoryStore

READS = ("select", "begin", "commit", "pragma")
ADDRESS = re.compile(r" at 0x[0-9a-f]+")
BLOB = re.compile(r"x'((?:[0-9a-f]{2})++)'")


def _as_text(blob):
    return repr(bytes.fromhex(blob[1]))


def after(owner, name, observe):
    """Let `observe` see the arguments of each call of a function."""
    function = getattr(owner, name)

    def observed(*args):
        result = function(*args)
        observe(*args)
        return result

    setattr(owner, name, observed)


class Recorder:
    def __init__(self, ignored):
        self.lines, self.ignored, self.simulation = [], ignored, None

    def install(self):
        # A class with secrets stores digests under a key that each process draws anew.
        divergence._SECRET_KEY = bytes(16)
        after(runner.Simulation, "__init__", self.begin)
        after(runner, "_close", self.end)
        after(EventBus, "publish", lambda _, event: self.add("event", repr(event)))
        after(MemoryStore, "__init__", self.watch_store)
        is_enabled, handle = logging.Logger.isEnabledFor, logging.Logger.handle

        def record_and_handle(logger, record):
            if logger.name.startswith("clusterkit"):
                self.add_log(record)
            if is_enabled(logger, record.levelno):
                handle(logger, record)

        logging.Logger.isEnabledFor = lambda *_: True
        logging.Logger.handle, logging.lastResort = record_and_handle, None
        logging.root.addHandler(logging.NullHandler())

    def begin(self, simulation, *_):
        self.simulation = simulation

    def end(self, simulation):
        self.lines += simulation.lines

    def add(self, kind, text):
        self.lines.append(f"{self.simulation._time()!r} {kind}: {text}")

    def add_log(self, record):
        if getattr(record, "event", None) not in self.ignored:
            error = repr(record.exc_info[1]) if record.exc_info else ""
            self.add(record.levelname, f"{record.name} {record.getMessage()} {error}")

    def watch_store(self, store, *_):
        def add_write(statement):
            if not statement[:16].lstrip().lower().startswith(READS):
                self.add("store", BLOB.sub(_as_text, statement.replace("\n", " ")))

        store._connection.set_trace_callback(add_write)

    def transcript(self, world, seed):
        self.lines = []
        seen = [*map(str, WORLDS[world](seed))]
        return ADDRESS.sub("", "\n".join(self.lines + seen))


def serve(world, *ignored):
    answers, sys.stdout = sys.stdout, sys.stderr
    recorder = Recorder(ignored)
    recorder.install()

    def answer(seed):
        print(json.dumps(recorder.transcript(world, seed)), file=answers, flush=True)

    for number, seed in enumerate(map(int, sys.stdin)):
        if not number:  # imports the world
            recorder.transcript(world, 0)
            gc.freeze()
        # A process of its own, or counters of earlier seeds would change its transcript.
        player = get_context("fork").Process(target=answer, args=[seed])
        player.start()
        player.join()
        if player.exitcode:
            sys.exit(1)


if __name__ == "__main__":
    serve(*sys.argv[1:])
