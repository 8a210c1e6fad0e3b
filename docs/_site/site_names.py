"""Names of the API: how the site shows them, and the links to them.

A name is shown as programs import it. A class that programs only get from a node, such
as `Lock`, is shown without its module, which may change.

A page links to a name as `api.md#ActorRef.call` or `api-more.md#Supervisor`, an anchor that
`plain_api.py` writes for a code host. Types, and names in the `code` of docstrings and
guides, become links by themselves.
"""

from __future__ import annotations

import re
from dataclasses import MISSING
from importlib import import_module
from inspect import isfunction, unwrap
from typing import TYPE_CHECKING, Any, Final

from docutils import nodes
from sphinx import addnodes
from sphinx.domains.python import PyObject, PythonDomain
from sphinx.transforms.post_transforms import SphinxPostTransform
from sphinx.util import logging

if TYPE_CHECKING:
    from collections.abc import Iterator

    from sphinx.application import Sphinx
    from sphinx.domains.python import ObjectEntry
    from sphinx.environment import BuildEnvironment

logger = logging.getLogger(__name__)

API: Final = "docs/reference/api"
OVERVIEWS: Final = (API, f"{API}-more")
"""The manual's names, and the others. Each lists its parts, which are in `api/`."""

LINKED_CODE: Final = (
    *("docs/guide/", "docs/how-to/", API),
    *("docs/reference/configuration", "docs/reference/errors"),
    "docs/reference/fronts",
)
"""Pages where a name in `code` is clusterkit's, not one of the wire or another system."""

MODULES: Final = (
    *("aio.web", "aio", "blocking", "core", "discovery", "errors", "events"),
    *("json_logs", "metrics", "testing.aio", "testing", "tracing", "web"),
)
"""The modules that programs import from, besides `clusterkit` itself."""

PUBLIC: Final = re.compile(rf"clusterkit(\.({'|'.join(MODULES)})\b)?")
AS_WRITTEN: Final = (
    (r"(\*(args|kwargs)): ~typing\.~(\w+)", r"\1: \3.\2"),
    (r"~(\w+)(?=[],])", r"\1"),
    (r"float \| ~datetime\.timedelta", "Duration"),
)
"""Restores what Sphinx changes when it evaluates a `ParamSpec` or an alias."""

COROUTINE: Final = re.compile(
    r"-> [~\w.]*Coroutine\[[~\w.]+, [~\w.]+, (.*)]$", re.MULTILINE
)
"""The result of a plain function that callers await; it is shown as `async`."""

SCOPES: Final = (
    "",
    "clusterkit.errors.",
    "clusterkit.core.",
    "clusterkit.",
    "clusterkit.events.",
    "clusterkit.Config.",
    "clusterkit.aio.",
    "clusterkit.blocking.",
    "clusterkit.testing.",
    "clusterkit.testing.aio.",
    "clusterkit.discovery.",
)
"""Where a name is looked up, in this order."""


def home(module: str, name: str) -> str:
    """Return the module from which programs import a name; "" if there is none."""
    thing = getattr(import_module(module), name)
    places = [PUBLIC.match(module)[0], *(f"clusterkit.{each}" for each in MODULES)]
    return next((p for p in places if vars(import_module(p)).get(name) is thing), "")


class PublicName:
    """Makes a directive of the Python domain show a name as programs use it."""

    def run(self) -> list[nodes.Node]:
        """Run the directive."""
        if module := self.options.get("module"):
            self._show_defaults(module)
            self.options["module"] = home(
                module, re.match(r"\w+", self.arguments[0])[0]
            )
        self.options.pop("canonical", None)
        for pattern, written in AS_WRITTEN:
            self.arguments[0] = re.sub(pattern, written, self.arguments[0])
        self.arguments[0], awaited = COROUTINE.subn(r"-> \1", self.arguments[0])
        if awaited:
            self.options["async"] = None
        return super().run()

    def _show_defaults(self, module: str) -> None:
        """Show the values that autodoc misses: in slots, and constants in overloads."""
        name, _, member = re.match(r"[\w.]+", self.arguments[0])[0].partition(".")
        thing = getattr(import_module(module), name)
        field = getattr(thing, "__dataclass_fields__", {}).get(member)
        if field and field.default is not MISSING and not callable(field.default):
            self.options["value"] = repr(field.default)
        if isfunction(thing):
            known = unwrap(thing).__globals__
            self.arguments[0] = re.sub(
                r"(?<== )[A-Z_]+\b",
                lambda it: repr(known[it[0]]) if it[0] in known else it[0],
                self.arguments[0],
            )


def find(env: BuildEnvironment, name: str, *scopes: str | None) -> ObjectEntry | None:
    """Return the documented object that a name means, in these scopes or the usual ones."""
    objects = env.domains.python_domain.objects
    near = [f"{scope}." for scope in scopes if scope and scope != "clusterkit"]
    return next(filter(None, (objects.get(p + name) for p in (*near, *SCOPES))), None)


class LinkNames(SphinxPostTransform):
    """Turns names of the API into links."""

    default_priority = 5  # before MyST looks for the anchors among the headings

    def run(self, **_: Any) -> None:
        """Link the names of one page."""
        if self.env.docname.startswith(LINKED_CODE):
            for code in list(self.document.findall(nodes.literal)):
                self._link_code(code)
        for link in list(self.document.findall(addnodes.pending_xref)):
            if link["reftarget"] in OVERVIEWS and link.get("reftargetid"):
                self._resolve(link, link["reftargetid"])
            elif link["refdomain"] == "py":
                self._qualify(link)

    def _qualify(self, link: nodes.Element) -> None:
        """Give a type its public name; annotations have a private one, or a short one."""
        module, _, name = link["reftarget"].rpartition(".")
        if not module or module.startswith("clusterkit"):
            # `clusterkit.aio.actors.Entity` is `clusterkit.aio.Entity`.
            scope = PUBLIC.match(module)[0] if module else link.get("py:module")
            if found := find(self.env, name, scope):
                link["reftarget"] = found.node_id
        link.attributes.pop("refspecific", None)  # or Sphinx guesses by the last word

    def _resolve(self, link: nodes.Element, name: str) -> None:
        if found := find(self.env, name):
            link.replace_self(self._reference(found, link[0].deepcopy()))
        else:
            logger.warning("the API has no name %r", name, location=link)
            link.replace_self(link.children)

    def _link_code(self, code: nodes.literal) -> None:
        around = list(ancestors(code))
        if any(isinstance(node, nodes.Referential | nodes.Titular) for node in around):
            return
        if any(isinstance(node, addnodes.pending_xref) for node in around):
            return
        heads = [node[0] for node in around if isinstance(node, addnodes.desc)]
        inside = [anchor for head in heads for anchor in head["ids"]]
        name = code.astext().removesuffix("()")
        found = find(self.env, name, *inside[-1:], *(head["module"] for head in heads))
        if found is None or found.node_id in inside:
            return
        # A plain word is more often an argument or a value.
        if not re.fullmatch("[a-z]+", name) or found.objtype == "method":
            code.replace_self(self._reference(found, code.deepcopy()))

    def _reference(self, found: ObjectEntry, text: nodes.Node) -> nodes.Element:
        link = addnodes.pending_xref("", text, refdomain="py", reftype="obj")
        link["reftarget"] = found.node_id
        return link


def ancestors(node: nodes.Node) -> Iterator[nodes.Element]:
    """Yield the parent of a node, then the parent of that, and so on."""
    while node := node.parent:
        yield node


def setup(app: Sphinx) -> dict[str, Any]:
    """Register the extension."""
    for name, directive in list(PythonDomain.directives.items()):
        if issubclass(directive, PyObject):
            shown = type(directive.__name__, (PublicName, directive), {})
            app.add_directive_to_domain("py", name, shown, override=True)
    app.add_post_transform(LinkNames)
    return {"parallel_read_safe": True}
