"""The variables of the tests do not disturb the nodes that the tests start."""

import re
from pathlib import Path

from clusterkit import load_settings

TOP = Path(__file__).parents[2]


def test_settings_ignore_each_variable_of_the_page_about_tests():
    page = (TOP / "docs/how-to/change-clusterkit.md").read_text()
    environ = dict(re.findall(r"\b(CLUSTERKIT_\w+)=(\d+)", page))
    assert len(environ) > 5
    settings = load_settings(environ=environ, name="foo")
    assert [s.name for s in settings if s.source != "default"] == ["name"]
