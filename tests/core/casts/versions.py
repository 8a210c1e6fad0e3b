"""Plays programs on a version of the product, in a process that serves them all.

The process runs this module in a folder with that version's package, which thus comes
first on its path. It reads pickled programs, and writes their pickled ledgers.
"""

from __future__ import annotations

import hashlib
import os
import pickle
import subprocess
import sys
import zlib
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.core.casts.simulated import play

TOP = Path(__file__).parents[3]

PLAYERS = ("programs", "actors", "ledger", "simulated")
"""The modules on which a ledger depends, beside the product and the program."""


class Version:
    def __init__(self, name, process, cache):
        self.name, self.process, self.cache = name, process, cache
        texts = (Path(__file__).with_name(f"{m}.py").read_bytes() for m in PLAYERS)
        self.players = b"".join(texts)

    def play(self, program):
        """Return the ledger of a program, or the text of the error that ended its run."""
        if self.cache is None:
            return _loaded(self._ask(play, program))
        digest = hashlib.sha256(self.players + repr(program).encode()).hexdigest()
        path = self.cache / f"{self.name}-{digest[:24]}"
        if not path.exists():
            draft = path.with_suffix(f".{os.getpid()}")
            draft.write_bytes(self._ask(play, program))
            draft.replace(path)
        return _loaded(path.read_bytes())

    def run(self, player, program):
        """Like `play`, with another function than that of the casts, and without the cache."""
        return _loaded(self._ask(player, program))

    def _ask(self, player, program):
        pickle.dump((player, program), self.process.stdin)
        self.process.stdin.flush()
        return pickle.load(self.process.stdout)


def _loaded(data):
    return pickle.loads(zlib.decompress(data))


@contextmanager
def version(name, folder, cache=None):
    """Run the package `clusterkit` of a folder; keep its ledgers in the folder `cache`."""
    package = Path(folder, "clusterkit").resolve(strict=True)
    with TemporaryDirectory() as alone:  # without the tests of another checkout
        Path(alone, "clusterkit").symlink_to(package)
        with subprocess.Popen(
            [sys.executable, "-m", "tests.core.casts.versions"],
            cwd=alone,
            env=os.environ | {"PYTHONPATH": os.pathsep.join((alone, str(TOP)))},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        ) as process:
            yield Version(name, process, cache)


def serve():
    answers, sys.stdout = sys.stdout.buffer, sys.stderr
    with suppress(EOFError):
        while True:
            player, program = pickle.load(sys.stdin.buffer)
            try:
                result = player(program)
            except Exception as error:  # the comparison reports it
                result = repr(error)
            pickle.dump(zlib.compress(pickle.dumps(result)), answers)
            answers.flush()


if __name__ == "__main__":
    serve()
