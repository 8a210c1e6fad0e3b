"""Docstrings: from the form that they have in the code to reStructuredText.

A docstring has `code` in single backticks, examples indented by four spaces, and Google
sections. Napoleon handles the sections, except those that list attributes: it does not
find their types, since the code imports types only under `TYPE_CHECKING`.
"""

from __future__ import annotations

import ast
import inspect
import re
import sys
from functools import cache
from typing import TYPE_CHECKING, Any, Final, get_origin

from docutils import nodes
from site_names import PUBLIC
from sphinx.ext.napoleon import Config, GoogleDocstring
from sphinx.util import logging

import clusterkit
from clusterkit.errors import ClusterError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from sphinx.application import Sphinx

logger = logging.getLogger(__name__)

SECTIONS: Final = Config(napoleon_custom_sections=["Guarantees", "Cancellation"])
ATTRIBUTES: Final = re.compile(
    r"^(?:Class a|A)ttributes:\n((?:    .*\n|\n)+)", re.MULTILINE
)
ARGUMENTS: Final = re.compile(r"^Args:\n(?:    .*\n|\n)+", re.MULTILINE)
INDENTED: Final = re.compile(r"(?<=\n\n)((?:\w[\w ]*:\n)?    .*\n(?:\n*    .*\n)*)")
"""A section with its title, or an example."""
SPECIAL: Final = re.compile(r"(?<!\*)\*(?!\*)|[|\\]|_\b")

GIVEN: Final = {
    *("ActorRef", "IdempotentRef", "Caller", "Stream", "OpenStream", "Subscription"),
    *("ClusterNode", "ClusterClient", "AioNode", "AioClient", "Message", "TaskRun"),
    *("BlockingNode", "BlockingClient", "ProcessNode", "ProcessClient", "BlockingRef"),
    *("BlockingIdempotentRef", "BlockingSubscription", "Grant", "JobRun"),
    *("ClusterSimulation", "Surroundings", "Trace"),
}
"""Classes that programs import only to annotate."""


def restructured(docstring: str) -> str:
    """Return a docstring with the markup of reStructuredText."""
    return "".join(
        f".. code-block:: python\n\n{part}" if part.startswith(" ") else prose(part)
        for part in INDENTED.split(docstring + "\n")
    )


def prose(text: str) -> str:
    """Return text in which only `code` and **bold** are markup."""
    parts = re.split(r"`([^`]+)`", text)
    parts[::2] = [SPECIAL.sub(r"\\\g<0>", part) for part in parts[::2]]
    for at in range(1, len(parts), 2):
        # Inline markup has to stand between spaces or punctuation; `\ ` prints nothing.
        before = r"\ " * bool(re.search(r"[^\s(/-]\Z", parts[at - 1]))
        after = r"\ " * bool(re.match(r"[^\s.,:;)/-]", parts[at + 1]))
        parts[at] = f"{before}``{parts[at].strip()}``{after}"
    return "".join(parts)


def own_classes(cls: type) -> list[type]:
    """Return a class and those of its bases that belong to clusterkit."""
    return [base for base in cls.__mro__ if base.__module__.startswith("clusterkit")]


def described_attributes(cls: type) -> dict[str, str]:
    """Return the attributes that the docstring of a class lists, with their texts."""
    sections = "".join(ATTRIBUTES.findall(inspect.cleandoc(cls.__doc__ or "") + "\n"))
    items = re.split(r"^    (\w[\w, ]*):", sections, flags=re.MULTILINE)
    return {
        name: " ".join(text.split())
        for names, text in zip(items[1::2], items[2::2], strict=True)
        for name in names.split(", ")
    }


@cache
def classes_in(module: str) -> dict[str, ast.ClassDef]:
    """Return the definitions of the classes of a module."""
    tree = ast.parse(inspect.getsource(sys.modules[module]))
    return {node.name: node for node in tree.body if isinstance(node, ast.ClassDef)}


def definition(cls: type) -> ast.ClassDef:
    """Return the definition of a class; an error names only its package as its module."""
    modules = sorted(name for name in sys.modules if name.startswith(cls.__module__))
    return next(filter(None, (classes_in(name).get(cls.__name__) for name in modules)))


@cache
def declarations(cls: type) -> dict[str, tuple[str, str]]:
    """Return the type and the default of each attribute that a class itself declares."""
    found = {}
    for node in definition(cls).body:
        if isinstance(node, ast.FunctionDef) and node.name == "__init__":
            found = {name: (kind, "") for name, kind in assigned_by(node)} | found
        elif isinstance(node, ast.FunctionDef) and node.returns:  # a property
            found.setdefault(node.name, (ast.unparse(node.returns), ""))
        elif isinstance(node, ast.AnnAssign):
            default = ast.unparse(node.value) if node.value else ""
            found[node.target.id] = (
                ast.unparse(node.annotation),
                "" if default.startswith("field(") else default,
            )
    return found


def assigned_by(init: ast.FunctionDef) -> Iterator[tuple[str, str]]:
    """Yield the attributes that `__init__` annotates or takes from its arguments."""
    arguments = {
        node.arg: ast.unparse(node.annotation)
        for node in ast.walk(init.args)
        if isinstance(node, ast.arg) and node.annotation
    }
    for node in ast.walk(init):
        match node:
            case ast.AnnAssign(ast.Attribute(attr=name), ast.Name("Final"), ast.Name()):
                yield name, arguments[node.value.id]
            case ast.AnnAssign(target=ast.Attribute(attr=name)):
                yield name, ast.unparse(node.annotation)
            case ast.Assign(targets=[ast.Attribute(attr=name)], value=value):
                match value:
                    case ast.Name(id=argument) if argument in arguments:
                        yield name, arguments[argument]
                    case ast.Constant(value=int() | float() | str()):
                        yield name, type(value.value).__name__
                    case ast.Call(func=ast.Name(id=kind) | ast.Attribute(attr=kind)):
                        if kind[0].isupper():
                            yield name, kind


def attribute(cls: type, name: str, text: str) -> str:
    """Return the directive for one attribute of a class."""
    declared = (declarations(base).get(name) for base in own_classes(cls))
    kind, default = next(filter(None, declared), ("", ""))
    if not kind:
        logger.warning("%s.%s has no type; annotate it", cls.__qualname__, name)
    value = f"\n   :value: {default}" if default else ""
    return f"\n.. py:attribute:: {name}\n   :type: {kind}{value}\n\n   {prose(text)}\n"


def is_given(name: str, thing: object) -> bool:
    """Return whether this is a class whose instances programs get, and never create."""
    module, _, short = name.rpartition(".")
    return inspect.isclass(thing) and (
        short in GIVEN or module == "clusterkit.events" or not PUBLIC.fullmatch(module)
    )


def attributes(cls: type, options: Any) -> str:
    """Return the attributes that a class describes, unless the page leaves them out."""
    described: dict[str, str] = {}
    for base in reversed(own_classes(cls) if options.inherited_members else [cls]):
        described |= described_attributes(base)
    hidden = options.exclude_members or ()
    return "".join(
        attribute(cls, *it) for it in described.items() if it[0] not in hidden
    )


def convert(
    _app: Sphinx, _what: str, name: str, thing: Any, options: Any, lines: list[str]
) -> None:
    """Replace the lines of a docstring with reStructuredText."""
    docstring = ATTRIBUTES.sub("", "\n".join(lines) + "\n")
    if is_given(name, thing):
        docstring = ARGUMENTS.sub("", docstring)
    if inspect.isclass(thing) and issubclass(thing, ClusterError):
        docstring += f"\nIts `code` is `{thing.code}`.\n"
    text = str(GoogleDocstring(restructured(docstring), SECTIONS))
    if inspect.isclass(thing) and not isinstance(options.members, list):
        text += "\n" + attributes(thing, options)
    lines[:] = [*text.splitlines(), ""]


BLOCKING_RESULTS: Final = {
    "clusterkit.blocking.create_cluster": "AbstractContextManager[BlockingNode]",
    "clusterkit.blocking.create_client": "AbstractContextManager[BlockingClient]",
    "clusterkit.blocking.process_node": "ProcessNode",
    "clusterkit.blocking.process_client": "ProcessClient",
}
"""These functions take the signature of those for trio, but return something else."""


def as_called(
    _app: Sphinx, _what: str, name: str, thing: Any, _options: Any, *signature: str
) -> tuple[str, str | None]:
    """Return the arguments and the result that a caller sees."""
    arguments, result = signature
    if is_given(name, thing) or thing is clusterkit.Config:  # which lists its fields
        return "", None
    if name in BLOCKING_RESULTS:
        return arguments, BLOCKING_RESULTS[name]
    if result and hasattr(thing, "__wrapped__"):
        inner = inspect.unwrap(thing)
        if inspect.isasyncgenfunction(inner):
            result = re.sub(r"^[~\w.]+", "AbstractAsyncContextManager", result)
        elif inspect.isgeneratorfunction(inner):
            result = re.sub(r"^[~\w.]+", "AbstractContextManager", result)
    return arguments, result


def hide_bases(_app: Sphinx, doctree: nodes.document) -> None:
    """Remove the lines "Bases:" that `public_bases` has left empty."""
    for line in list(doctree.findall(nodes.paragraph)):
        if line.astext() == "Bases:":
            line.parent.remove(line)


def public_bases(
    _app: Sphinx, _name: str, _cls: type, _options: Any, bases: list[Any]
) -> None:
    """Keep the base classes that programs can import, except `object`."""

    def is_public(base: type) -> bool:
        if package := PUBLIC.match(base.__module__):
            return hasattr(sys.modules[package[0]], base.__name__)
        return base is not object

    bases[:] = [base for base in bases if is_public(get_origin(base) or base)]


def dashes(_app: Sphinx, doctree: nodes.document) -> None:
    """Print the two hyphens after the name of an argument as a dash."""
    for text in list(doctree.findall(nodes.Text)):
        if text == " -- ":
            text.parent.replace(text, nodes.Text(" \N{EN DASH} "))


def setup(app: Sphinx) -> dict[str, Any]:
    """Register the extension."""
    app.connect("autodoc-process-docstring", convert)
    app.connect("autodoc-process-signature", as_called)
    app.connect("autodoc-process-bases", public_bases)
    app.connect("doctree-read", hide_bases)
    app.connect("doctree-read", dashes)
    return {"parallel_read_safe": True}
