"""The comparisons play the latest releases, since older ones hide a regression."""

import re
from pathlib import Path

from tests.releases import RELEASES

CHANGELOG = Path(__file__).parents[2] / "docs/changelog.md"


def released_versions(changelog):
    """Return the version of the latest entry, and those in the table of earlier releases."""
    return re.findall(r"^(?:##|\|) (\d+\.\d+\.\d+)\b", changelog, re.MULTILINE)


def test_the_comparisons_play_the_two_latest_releases_of_the_changelog():
    latest = released_versions(CHANGELOG.read_text("utf-8"))[:2]
    assert list(RELEASES) == latest, "name their commits in tests/releases.py"


def test_unreleased_changes_are_no_release():
    text = "## Unreleased\n\n### 1.0.0 is near\n\n## 0.10.0\n\n| 0.9.1 | `abc` |\n"
    assert released_versions(text) == ["0.10.0", "0.9.1"]
