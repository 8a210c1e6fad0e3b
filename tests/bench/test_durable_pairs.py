"""The comparison of commits, in its shortest form."""

import shutil
import subprocess
import sys

import pytest

from tests.bench.processes import HERE, ROOT


@pytest.mark.usefixtures("postgres_server")  # or the test is skipped
def test_each_process_of_a_commit_imports_that_commit(tmp_path):
    imports = tmp_path / "imports"
    shutil.copytree(ROOT / "clusterkit", tmp_path / "clusterkit")
    with (tmp_path / "clusterkit/__init__.py").open("a") as file:
        file.write(f"with open({str(imports)!r}, 'a') as _file: _file.write('x')\n")
    options = ["--runs=1", "--slices=1", "--seconds=0.02", "--only=D3,S1"]
    words = [sys.executable, HERE / "durable_pairs.py", ROOT, tmp_path, *options]
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    rows = [line.split(" | ") for line in done.stdout.splitlines()[2:]]
    assert [float(cell.split()[0]) > 0 for _, cell in rows] == [True, True]
    assert imports.read_text() == "xxx"  # a client, its host, and the host of the steps
