"""The variables of the tests hide no test from CI, and disturb no node."""

import re
from pathlib import Path

from clusterkit import load_settings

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
    assert "export CLUSTERKIT_TEST_FULL=1" in (TOP / ".ci/run").read_text()
