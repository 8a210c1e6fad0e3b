"""Pages: the navigation, the example files, and the address `/`.

The pages are plain Markdown that also reads on a code host, so they have no `toctree`.
The navigation is made from the index instead. Each `##` heading there is a group. Its
entries are the links that begin a table cell or a list item. Sphinx reports a page that
the index does not list.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from pygments.lexers.special import TextLexer

if TYPE_CHECKING:
    from sphinx.application import Sphinx

EXAMPLES: Final = {".py": "python", ".yaml": "yaml", ".yml": "yaml", "file": "docker"}
"""The endings of files that become pages, with their language. Sphinx needs a name before
the ending, so that of `Dockerfile` is `file`. Links to other files download them."""

ENTRY: Final = re.compile(
    r"(?:\||^ *(?:[-*]|\d+\.)) +\**\[([^\]]+)\]\(([\w/.-]+\.md)\)", re.MULTILINE
)
FORWARD: Final = """<!doctype html>
<title>clusterkit</title>
<meta http-equiv="refresh" content="0; url={0}">
<a href="{0}">The documentation of clusterkit</a>
"""


def navigation(index: str) -> str:
    """Return a hidden `toctree` for each group of the index."""
    parts = ["", *re.split(r"^## +(.*)$", index, flags=re.MULTILINE)]
    groups = {"": ["README <../README.md>"]}
    listed = {"../README.md"}
    for heading, text in zip(parts[::2], parts[1::2], strict=True):
        for label, page in ENTRY.findall(text):
            if page not in listed:
                listed.add(page)
                entry = f"{label.replace('`', '')} <{page}>"
                groups.setdefault(heading, []).append(entry)
    return "".join(toctree(heading, entries) for heading, entries in groups.items())


def toctree(caption: str, entries: list[str]) -> str:
    """Return the directive that puts pages into the navigation."""
    options = [":hidden:", f":caption: {caption}"] if caption else [":hidden:"]
    return "\n".join(["", "```{toctree}", *options, "", *entries, "```", ""])


def example(path: Path, language: str, code: str) -> str:
    """Return the page that shows an example file."""
    return (
        f"---\norphan: true\n---\n# {path.name}\n\n"
        f"{{download}}`Download this file <{path.name}>`.\n\n"
        f"`````{language}\n{code}`````\n"
    )


def complete(app: Sphinx, docname: str, source: list[str]) -> None:
    """Add to the text of a page what only the site needs."""
    path = Path(app.env.doc2path(docname))
    if ending := next(filter(path.name.endswith, EXAMPLES), None):
        source[0] = example(path, EXAMPLES[ending], source[0])
    elif docname == app.config.root_doc:
        source[0] += navigation(source[0])
    elif parts := re.findall(rf"\]\(({path.stem}/[\w-]+\.rst)\)", source[0]):
        source[0] += toctree("", list(dict.fromkeys(parts)))


def prune_other_contents(app: Sphinx, _doctree: object, docname: str) -> None:
    """Cut the contents of the API's pages to their titles, except for the page being written.

    The navigation shows only titles, but Sphinx first copies all contents for each page.
    """
    for name in app.env.found_docs:
        if name.startswith("docs/reference/api/"):
            app.env.metadata[name]["tocdepth"] = 0 if name == docname else 1


def forward_to_index(app: Sphinx, error: Exception | None) -> None:
    """Write the page that a server shows for `/`."""
    if error is None:
        index = f"{app.config.root_doc}.html"
        Path(app.outdir, "index.html").write_text(FORWARD.format(index))


def setup(app: Sphinx) -> dict[str, Any]:
    """Register the extension."""
    for suffix in EXAMPLES:
        app.add_source_suffix(suffix, "markdown")
    app.add_lexer("log", TextLexer)
    app.connect("source-read", complete)
    app.connect("doctree-resolved", prune_other_contents)
    app.connect("build-finished", forward_to_index)
    return {"parallel_read_safe": True}
