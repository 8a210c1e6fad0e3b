"""The API as plain Markdown, for an editor or a code host. `bin/docs api` runs this.

It writes `api.md` and `api-more.md`: each overview as it stands, and then the text that
Sphinx reads from its parts in `api/`. So they have the names, signatures and docstrings of
the site. An argument names another folder for the two files.
"""

from __future__ import annotations

import re
import sys
import tempfile
import textwrap
from pathlib import Path
from typing import TYPE_CHECKING, Final

from docutils import nodes
from site_names import API, OVERVIEWS, SCOPES, find
from site_pages import GENERATED, PART
from sphinx import addnodes
from sphinx.application import Sphinx

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from sphinx.environment import BuildEnvironment

TOP: Final = Path(__file__).resolve().parents[2]
WIDTH: Final = 96
SETTINGS: Final = {
    "include_patterns": [f"{API}*.md", f"{API}/*.rst"],
    "root_doc": API,
    "python_use_unqualified_type_names": False,  # or each type has two spellings
}


def inline(node: nodes.Node) -> str:
    """Return the Markdown for a paragraph or a part of it."""
    text = node.astext().replace("\n", " ")
    match node:
        case nodes.Text() if text == " \N{EN DASH} ":  # after the name of an argument
            return ": "
        case nodes.Text():
            return re.sub(r"[*<\\]", r"\\\g<0>", text)
        case nodes.literal() | addnodes.literal_strong():
            return f"`{text}`"
        case addnodes.pending_xref() if node["reftype"] == "doc":
            return f"[{text}]({node['reftarget'].removeprefix('../')}.md)"
        case nodes.strong():
            return f"**{text}**"
    return "".join(map(inline, node.children)).replace("``, ``", "`, `")


def signature(node: addnodes.desc_signature) -> str:
    """Return a signature; a long one has a line for each argument."""
    text = node.astext()
    arguments = node.next_node(addnodes.desc_parameterlist)
    if arguments and len(text) > WIDTH:
        lines = "".join(f"    {argument.astext()},\n" for argument in arguments)
        return text.replace(arguments.astext(), f"(\n{lines})")
    return text


def entry(env: BuildEnvironment, node: addnodes.desc) -> Iterator[str]:
    """Yield the heading, the signatures and the docstring of a name."""
    *signatures, docstring = node.children
    first = signatures[0]
    full = ".".join(filter(None, (first["module"], first["fullname"])))
    name = full.removeprefix("clusterkit.")
    # A link may have each short name that the site understands.
    short = {name} | {full.removeprefix(scope) for scope in SCOPES} - {full}
    anchors = "".join(
        f'<a id="{each}"></a>'
        for each in sorted(short)
        if find(env, each) == find(env, full)
    )
    is_member = isinstance(node.parent, addnodes.desc_content)
    yield f"{'####' if is_member else '###'} `{name}`{anchors}"
    yield "\n".join(["```py", *map(signature, signatures), "```"])
    yield from blocks(env, docstring)


def blocks(env: BuildEnvironment, parts: Iterable[nodes.Node]) -> Iterator[str]:
    """Yield the blocks of Markdown for the parts of a page."""
    for node in parts:
        match node:
            case addnodes.desc():
                yield from entry(env, node)
            case nodes.paragraph():
                yield inline(node).strip()
            case nodes.literal_block() | nodes.doctest_block():
                yield f"```py\n{node.astext()}\n```"
            case nodes.title() | nodes.rubric() | nodes.field_name() | nodes.term():
                yield f"**{inline(node)}**"
            case nodes.bullet_list() | nodes.enumerated_list():
                mark = "- " if isinstance(node, nodes.bullet_list) else "1. "
                items = ("\n\n".join(blocks(env, item)) for item in node)
                yield "\n".join(
                    mark + textwrap.indent(item, " " * len(mark)).lstrip()
                    for item in items
                )
            case nodes.Text():
                raise ValueError(f"no Markdown for {node.parent.tagname}: {node}")
            case _:
                yield from blocks(env, node.children)


def page(env: BuildEnvironment, path: Path) -> Iterator[str]:
    """Yield the blocks of the page with this overview."""
    overview = path.read_text("utf-8").partition(GENERATED)[0]
    yield f"{overview}{GENERATED}\n<!-- fmt:off -->"
    for part in PART.findall(overview):
        title, *rest = env.get_doctree(f"{API}/{part}").next_node(nodes.section)
        yield f'## {title.astext()}<a id="api-{part}"></a>'
        yield from blocks(env, rest)


def write(folder: Path) -> None:
    """Write both pages into a folder."""
    with tempfile.TemporaryDirectory() as cache:
        app = Sphinx(TOP, TOP / "docs", cache, cache, "dummy", SETTINGS, status=None)
        app.builder.read()
        for path in (TOP / f"{name}.md" for name in OVERVIEWS):
            text = "\n\n".join(filter(None, page(app.env, path)))
            (folder / path.name).write_text(f"{text}\n", "utf-8")


if __name__ == "__main__":
    write(Path(sys.argv[1]) if sys.argv[1:] else (TOP / API).parent)
