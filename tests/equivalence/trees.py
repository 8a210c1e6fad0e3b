"""`Tree`: the package and the worlds of one commit, in a process that plays one."""

import json
import os
import subprocess
import sys
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path

HERE = Path(__file__).parent
TOP = HERE.parents[1]

ROOT = "/proc/self/cwd"
"""The path under which each tree runs, on Linux. A failed step stores the path of its code."""

CONTEXT = 300
"""Characters that are shown before and after a difference."""


def digest(text):
    return sha256(text.encode(errors="surrogatepass")).hexdigest()


class Tree:
    def __init__(self, process, cache):
        self.process, self.cache = process, cache

    def transcript(self, seed):
        print(seed, file=self.process.stdin, flush=True)
        if not (answer := self.process.stdout.readline()):
            raise RuntimeError(f"seed {seed} has raised the error above")
        return json.loads(answer)

    def digest(self, seed):
        """Return the digest of a transcript, from the cache if there is one."""
        path = self.cache and self.cache / str(seed)
        if path and path.exists():
            return path.read_text()
        return self.keep(seed, self.transcript(seed))

    def keep(self, seed, transcript):
        found = digest(transcript)
        if self.cache:
            self.cache.mkdir(parents=True, exist_ok=True)
            (self.cache / str(seed)).write_text(found)
        return found


@contextmanager
def playing(folder, world, ignored=(), cache=None):
    """Play a world of the tree in a folder. `cache` keeps its digests, if that tree never changes."""
    scripts = [(HERE / name).read_text() for name in ("recorder.py", "worlds.py")]
    # Some worlds unpack an old release, and an unpacked tree has no history of its own.
    variables = {"PYTHONPATH": ROOT, "PYTHONHASHSEED": "0", "GIT_DIR": f"{TOP}/.git"}
    with subprocess.Popen(
        [sys.executable, HERE / "recorder.py", world, *ignored],
        cwd=folder,
        env=os.environ | variables,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        yield Tree(
            process, cache and cache / digest(f"{world} {scripts} {sys.version}")[:16]
        )


def difference(base, other, seed):
    """Return where the transcripts of a seed part; an empty text if they are equal."""
    theirs = other.transcript(seed)
    if base.digest(seed) == digest(theirs):
        return ""
    base.keep(seed, ours := base.transcript(seed))
    if ours == theirs:
        return ""
    at = len(os.path.commonprefix([ours, theirs]))  # noqa: RUF071 - no paths
    line = ours[ours.rfind("\n", 0, at) + 1 : at]
    shown = slice(max(at - CONTEXT, 0), at + CONTEXT)
    return (
        f"in the line {line:.80}\n--- base\n{ours[shown]}\n--- other\n{theirs[shown]}"
    )
