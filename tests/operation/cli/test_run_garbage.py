"""`run` keeps garbage collections short, and still frees cycles."""

import subprocess
import sys

import pytest

from clusterkit.cli.run.garbage import YOUNG_OBJECTS
from tests.operation.cli.conftest import run_here
from tests.waiting import TIMEOUT

CHURN = """
import collections, gc, sys
from clusterkit.cli.run.garbage import Freezer, YOUNG_OBJECTS

gc.set_threshold(YOUNG_OBJECTS)
freezer, actors = Freezer(), collections.deque(maxlen=3000)
{settings}
freezer.thaw()
examined, blocks = [0], []
gc.callbacks.append(lambda *_: examined.append(len(gc.get_objects())))
for _ in range(150):
    for _ in range(100):
        actors.append(state := [[] for _ in range(100)])
        state.append(state if {is_cyclic} else None)
    freezer.collect(len(actors))
    blocks.append(sys.getallocatedblocks())
print(max(examined), max(blocks) / blocks[30], len(gc.get_objects()))
"""


def churn(*, is_cyclic=False, settings=""):
    """Return the largest collection, the heap's growth once full, and the unfrozen objects."""
    script = CHURN.format(is_cyclic=is_cyclic, settings=settings)
    output = subprocess.check_output([sys.executable, "-c", script], timeout=TIMEOUT)
    return map(float, output.split())


def test_a_collection_examines_few_objects_while_many_actors_come_and_go():
    examined, growth, _ = churn()
    assert examined < 2.5 * YOUNG_OBJECTS
    assert growth < 1.1


def test_dead_cycles_at_most_double_the_heap():
    _, growth, _ = churn(is_cyclic=True)
    assert growth < 2.2


@pytest.mark.parametrize("settings", ["gc.disable()", "gc.set_threshold(50_000)"])
def test_the_settings_of_the_user_win(settings):
    *_, unfrozen = churn(settings=settings)
    assert unfrozen > 300_000


GROWING = """
import gc, trio
from clusterkit import GenServer, call

class Growing(GenServer):
    @call
    async def grow(self):
        frozen = gc.get_freeze_count()
        self.lists = [[] for _ in range(50_000)]
        while gc.get_freeze_count() < frozen + 40_000:
            await trio.lowlevel.checkpoint()
        return "frozen"
"""


@pytest.mark.parametrize("options", [(), ("--workers", 2)], ids=["node", "workers"])
def test_a_node_freezes_what_survives(process, home, monkeypatch, options):
    (home / "growing.py").write_text(GROWING)
    monkeypatch.chdir(home)
    with process("run", "foo", "-p", 0, "--actor=g=growing:Growing", *options) as foo:
        foo.read_line()
        assert run_here("-p", foo.port, "call", "g", "grow").data == "frozen"
        foo.popen.terminate()
        assert foo.wait().status == 0


EMBEDDED = """
import gc, trio
settings = lambda: (gc.isenabled(), gc.get_threshold(), gc.get_freeze_count())
before = settings()
import clusterkit

async def main():
    async with clusterkit.create_cluster("foo", port=0, cookie="x" * 32):
        assert settings() == before

trio.run(main)
"""


def test_the_library_changes_no_setting():
    subprocess.run([sys.executable, "-c", EMBEDDED], check=True, timeout=TIMEOUT)
