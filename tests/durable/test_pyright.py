"""pyright agrees with mypy about durable entities."""

from __future__ import annotations

import json
import os
import sys
from importlib.util import find_spec
from shutil import which

import pytest

from tests.docs.checkouts import ROOT, run_python

FILES = [
    "tests/structure/typing/durable.py",
    "tests/structure/typing/logs.py",
    "tests/structure/typing/simulations.py",
    "tests/structure/typing/read_only.py",
    "tests/structure/typing/find.py",
    "tests/structure/typing/log_read.py",
    "tests/structure/typing/tasks.py",
    "tests/structure/typing/steps.py",
    "tests/structure/typing/children.py",
    "tests/structure/typing/undos.py",
    "tests/structure/typing/public_tasks.py",
    "tests/structure/typing/queued_sagas.py",
    "tests/structure/typing/queues.py",
    "tests/structure/typing/pools.py",
    "docs/examples/bank.py",
    "docs/examples/bank_day.py",
]


@pytest.mark.skipif(
    not (find_spec("pyright") and which("node")) and not os.environ.get("CI"),
    reason="needs pyright and Node.js",
)
def test_pyright_finds_the_marked_errors_and_no_others(tmp_path):
    assert which("node"), "without Node.js, pyright would download one"
    config = {
        "include": [os.path.relpath(ROOT / file, tmp_path) for file in FILES],
        "extraPaths": [str(ROOT), str(ROOT / "docs" / "examples")],
        "reportUnnecessaryTypeIgnoreComment": "error",
    }
    (tmp_path / "pyrightconfig.json").write_text(json.dumps(config))
    # With --outputjson its wrapper does not ask the package index for a newer release.
    options = ["--outputjson", "--pythonpath", sys.executable, "--project", tmp_path]
    run = run_python("-m", "pyright", *options)
    assert run.stdout, run.stderr
    report = json.loads(run.stdout)
    assert report["generalDiagnostics"] == []
    assert report["summary"]["filesAnalyzed"] == len(FILES)
