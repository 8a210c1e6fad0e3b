"""The variables of the tests hide no test from CI, and disturb no node."""

import json
import re
import subprocess
import sys
from pathlib import Path

from clusterkit import load_settings
from tests.remainder import GROWS

TOP = Path(__file__).parents[2]


def test_settings_ignore_each_variable_of_the_page_about_tests():
    page = (TOP / "tests/README.md").read_text()
    environ = dict(re.findall(r"\b(CLUSTERKIT_\w+)=(\d+)", page))
    assert len(environ) > 5
    settings = load_settings(environ=environ, name="foo")
    assert [s.name for s in settings if s.source != "default"] == ["name"]


def test_only_the_marks_let_a_test_wait_for_a_variable():
    skip = re.compile(r'(reason=|skip\()\s*f?"[^"]*CLUSTERKIT_TEST_')
    files = [
        path for path in TOP.glob("tests/**/*.py") if skip.search(path.read_text())
    ]
    assert files == [TOP / "tests/conftest.py"]
    assert "full() { CLUSTERKIT_TEST_FULL=1 pytest" in (TOP / ".ci/run").read_text()


def test_the_full_run_knows_each_way_in_which_a_test_grows():
    """`GROWS` reads only the file of a test, so it has to name what a helper passes on."""
    helpers = {
        path.relative_to(TOP / "tests").as_posix()
        for path in TOP.glob("tests/**/*.py")
        if not path.name.startswith("test_") and GROWS.search(path.read_text())
    }
    assert helpers == {
        "marks.py",  # few_seeds
        "store/nodes.py",  # ROUNDS
        "conftest.py",  # the examples of Hypothesis, and further cases
        "fronts/kinds/plugin.py",  # further cases
        "property/wire_values.py",  # only strategies
        "durable/state/drawn_types.py",  # likewise
        "fronts/alike/kinds.py",  # strategies, and settings for tests that use `given`
        "remainder.py",
    }


def test_the_full_run_leaves_out_only_what_has_passed_at_its_full_size(tmp_path):
    def passed(*options, **environ):
        command = [sys.executable, "-m", "pytest", "-p", "tests.remainder", *options]
        environ |= {"PYTHONPATH": str(TOP), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        subprocess.run(command, cwd=tmp_path, env=environ, check=True)
        return {name.split("::")[1] for name in json.loads(file.read_text())}

    (tmp_path / "test_grows.py").write_text(
        "from hypothesis import given, strategies\n"
        "@given(strategies.none())\n"
        "def test_grows(x): pass\n"
        "def test_beside(): pass"
    )
    (tmp_path / "test_all_grow.py").write_text("few_seeds = 1\ndef test_any(): pass")
    (tmp_path / "test_stays.py").write_text(
        "import os, pytest\n"
        "def test_passes(): pass\n"
        "def test_skips(): os.getenv('CI') or pytest.skip()"
    )
    file = tmp_path / ".pytest_cache/v/clusterkit/passed"
    assert passed() == {"test_grows", "test_beside", "test_any", "test_passes"}
    again = passed(f"--except-passed={file}", CI="1")
    assert again == {"test_grows", "test_any", "test_skips"}
