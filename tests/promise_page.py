"""Reads the promises of `docs/promises.md`: the list items before "Not promised"."""

import re
from functools import cache
from pathlib import Path
from typing import NamedTuple

PAGE = Path(__file__).resolve().parents[1] / "docs/promises.md"

ITEM = re.compile(r"(?m)^( *)[-*+] (.*(?:\n(?! *[-*+] ) .*)*)")
ANCHORED = re.compile(r'(?s)<a id="([a-z]+(?:-[a-z]+)*)"></a>(.+)')


class Item(NamedTuple):
    heading: str
    """The `##` heading above it."""
    parent: str | None
    """The id of the promise under which it is indented, if any."""
    words: str


def plain(text):
    """Return Markdown without its links, emphasis and line breaks."""
    text = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", text)
    return " ".join(re.sub(r"[*`]", "", text).split())


def items_of(page):
    """Return the promises of a page by their ids."""
    promised, _ = page.split("\n## Not promised\n")
    items = {}
    for section in promised.split("\n## ")[1:]:
        heading, parent = section.partition("\n")[0], None
        for indent, text in ITEM.findall(section):
            found = ANCHORED.fullmatch(text)
            if not found or found[1] in items:
                raise ValueError(f"this promise needs an id of its own: {text}")
            items[found[1]] = Item(heading, parent if indent else None, plain(found[2]))
            if not indent:
                parent = found[1]
    return items


@cache
def page_items():
    return items_of(PAGE.read_text("utf-8"))
