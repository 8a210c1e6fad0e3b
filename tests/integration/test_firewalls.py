"""A firewall that rejects makes a live host dead only if it cuts the host off from all.

`firewall_program.py` has the cases. The test is skipped where namespaces with a firewall
cannot be created.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import trio

from .machines import ALONE, can_be_alone

FATES = {
    "reset/one/every": "alive",
    "port/one/every": "alive",
    "reset/all/new": "alive",
    "reset/all/every": "dead",
    "host/all/every": "dead",
}


def can_reject():
    if not shutil.which("nft") or not can_be_alone():
        return False
    rule = "add table ip t; add chain ip t c; add rule ip t c reject"
    done = subprocess.run([*ALONE, "nft", rule], check=False, capture_output=True)
    return done.returncode == 0


@pytest.mark.timeout(300)
@pytest.mark.skipif(not can_reject(), reason="it needs rights, iproute2 and nftables")
async def test_calls_go_on_and_run_once_behind_a_firewall_that_rejects(tmp_path):
    program = [sys.executable, "-m", "tests.integration.firewall_program", tmp_path]
    done = await trio.run_process(
        [*ALONE, *program, *FATES], cwd=Path(__file__).parents[2], capture_stdout=True
    )
    lines = done.stdout.decode().splitlines()
    assert dict(line.split()[:2] for line in lines) == FATES
