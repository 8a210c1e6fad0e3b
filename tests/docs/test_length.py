"""The pages that people read through stay short. The reference has no limit."""

from .pages import PAGES

FOLDERS = {"tutorial", "how-to", "explanation"}


def test_the_manual_has_at_most_35000_words():
    pages = [page for page in PAGES if page.parent.name in FOLDERS]
    words = sum(len(page.read_text("utf-8").split()) for page in pages)
    assert 0 < words <= 35_000, "cut repeats, or move rare cases to the reference"
