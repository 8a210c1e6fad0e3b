"""The guides to deployment, Kubernetes and discovery, followed with three machines.

`guide_program.py` has the steps. The tests are skipped where namespaces cannot be
created.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path

import pytest
import trio

from .machines import ALONE, can_be_alone

ROOT = Path(__file__).parents[2]
QUIET = os.environ.get("CLUSTERKIT_TEST_GUIDES", "0")
GUIDES = [
    *("deploy", "kubernetes", "empty-dir", "leave"),
    *("program", "beacons", "seed-file", "master-list", "dns", "srv"),
]

pytestmark = pytest.mark.skipif(
    not can_be_alone(), reason="namespaces need rights, and iproute2"
)


async def follow(guide, folder, *arguments):
    program = [sys.executable, "-m", "tests.integration.guide_program", guide, folder]
    done = await trio.run_process(
        [*ALONE, *program, *arguments], cwd=ROOT, capture_stdout=True, check=False
    )
    print(done.stdout.decode())
    assert done.returncode == 0
    return done.stdout.decode().splitlines()


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("guide", GUIDES)
async def test_a_guide_holds_through_restarts_moves_and_scaling(guide, tmp_path):
    lines = await follow(guide, tmp_path, QUIET)
    assert lines[-1].startswith("up to three:")


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("guide", ["workers", "uvicorn", "ipv6-tls"])
async def test_a_variant_holds_through_a_rolling_restart(guide, tmp_path):
    lines = await follow(guide, tmp_path, QUIET, "roll")
    assert lines[-1].startswith("rolling restart:")
