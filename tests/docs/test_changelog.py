"""What a team reads before an upgrade is short, and is about this release."""

from clusterkit import __version__

from .checkouts import ROOT

_, *ENTRIES = (ROOT / "docs/changelog.md").read_text("utf-8").split("\n## ")


def test_each_entry_has_at_most_700_words():
    words = {entry.split()[0]: len(entry.split()) for entry in ENTRIES}
    assert __version__ in words
    assert {name: count for name, count in words.items() if count > 700} == {}


def test_the_page_of_upgrades_leads_to_this_release_in_900_words():
    text = (ROOT / "docs/how-to/upgrade.md").read_text("utf-8")
    assert f"to {__version__} and back" in text
    assert len(text.split()) <= 900
