"""The comparison of two trees finds equal ones equal, and notices a small change."""

import shutil
from pathlib import Path

import pytest

from tests.equivalence.trees import ROOT, TOP, difference, playing

pytestmark = pytest.mark.skipif(not Path(ROOT).exists(), reason="needs Linux")

PAUSE = """\
                if has_row:  # no pause precedes the first try
                    await pause(self, name)
"""
TRY = "                await step.try_and_store(codec)\n"

CHANGES = {
    "a changed share": (
        "casts",
        "MAIN_SHARE: Final = 0.8\n",
        "MAIN_SHARE: Final = 0.79\n",
    ),
    "a swapped order": (
        "sagas",
        PAUSE + TRY,
        TRY + PAUSE,
    ),
}


@pytest.fixture
def copy(tmp_path):
    shutil.copytree(TOP / "clusterkit", tmp_path / "clusterkit")
    (tmp_path / "tests").symlink_to(TOP / "tests")
    return tmp_path


def test_a_transcript_depends_neither_on_its_folder_nor_on_earlier_seeds(copy):
    with playing(TOP, "sagas") as base, playing(copy, "sagas") as other:
        for seed in range(24):
            base.transcript(seed)
        assert difference(base, other, 24) == ""


@pytest.mark.parametrize(("world", "old", "new"), CHANGES.values(), ids=list(CHANGES))
def test_a_small_change_is_noticed(copy, world, old, new):
    [file] = [f for f in (copy / "clusterkit").rglob("*.py") if old in f.read_text()]
    file.write_text(file.read_text().replace(old, new))
    with playing(TOP, world) as base, playing(copy, world) as other:
        assert any(difference(base, other, seed) for seed in range(60))
