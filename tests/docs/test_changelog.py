"""What a team reads before an upgrade is about this release."""

from clusterkit import __version__

from .checkouts import ROOT


def test_the_changelog_has_an_entry_for_this_release():
    lines = (ROOT / "docs/changelog.md").read_text("utf-8").splitlines()
    entries = [line for line in lines if line.startswith("## ")]
    assert entries[0] in {f"## {__version__}", "## Unreleased"}
    assert entries[1:] == ["## Earlier releases"]
    if entries[0] == "## Unreleased":
        assert any(line.startswith(f"| {__version__} |") for line in lines)


def test_the_page_of_upgrades_leads_to_this_release():
    text = (ROOT / "docs/how-to/upgrade.md").read_text("utf-8")
    if "\n## Unreleased\n" in (ROOT / "docs/changelog.md").read_text("utf-8"):
        assert f"from {__version__} to the next release and back" in text
    else:
        assert f"to {__version__} and back" in text
