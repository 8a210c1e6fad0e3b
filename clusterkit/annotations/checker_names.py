"""Finds in a module's source the names that only type checkers see.

Those are the imports and aliases under `if TYPE_CHECKING:`. Nothing is imported here, so an
import counts only if the program has loaded its module.
"""

from __future__ import annotations

import ast
import sys
from contextlib import suppress
from functools import lru_cache
from importlib.util import resolve_name
from inspect import getsource
from typing import TYPE_CHECKING, Any, NamedTuple

from clusterkit.annotations import MISSING

if TYPE_CHECKING:
    from collections.abc import Iterator
    from types import ModuleType


class Definition(NamedTuple):
    """What a statement binds a name to.

    Attributes:
        text: For an import, the full name of what it imports. For an alias, its value.
        is_import: Which of the two it is.
    """

    text: str
    is_import: bool = False


@lru_cache(maxsize=256)
def definitions_in(module: ModuleType) -> dict[str, Definition]:
    """Return what a module defines for type checkers, its imports and its `type` statements.

    The first definition of a name counts. `from plans import *` has the name `plans.*`.
    """
    try:
        body = ast.parse(getsource(module)).body
    except (OSError, SyntaxError, TypeError):  # it has no source
        return {}
    found: dict[str, Definition] = {}
    for statement in _read_by_checkers(body, is_hidden=False):
        for name, definition in _defined_by(statement, module.__package__):
            found.setdefault(name, definition)
    return found


def _read_by_checkers(body: list[ast.stmt], *, is_hidden: bool) -> Iterator[ast.stmt]:
    """Yield the statements that a type checker reads, but only the hidden assignments."""
    for each in body:
        if isinstance(each, ast.If):
            holds = _holds(each.test)
            branches = {True: each.body, False: each.orelse}
            inside = each.body + each.orelse if holds is None else branches[holds]
            hides = is_hidden or "TYPE_CHECKING" in ast.unparse(each.test)
            yield from _read_by_checkers(inside, is_hidden=hides)
        elif isinstance(each, ast.Try | ast.With):
            yield from _read_by_checkers(each.body, is_hidden=is_hidden)
        elif is_hidden or not isinstance(each, ast.Assign | ast.AnnAssign):
            yield each


def _holds(test: ast.expr) -> bool | None:
    """Return whether a condition holds for a type checker; None if it cannot tell."""
    match test:
        case ast.Name("TYPE_CHECKING") | ast.Attribute(_, "TYPE_CHECKING"):
            return True
        case ast.UnaryOp(ast.Not(), operand):
            return None if (holds := _holds(operand)) is None else not holds
        case ast.BoolOp(kind, operands):
            decisive, found = isinstance(kind, ast.Or), {*map(_holds, operands)}
            if decisive in found:
                return decisive
            return None if None in found else not decisive
        case ast.Compare(
            ast.Attribute(_, "version_info"), [ast.GtE() | ast.Lt() as kind], [version]
        ):
            with suppress(TypeError, ValueError):  # it is no tuple of numbers
                is_newer = sys.version_info >= ast.literal_eval(version)
                return is_newer is isinstance(kind, ast.GtE)
    return None


def _defined_by(
    statement: ast.stmt, package: str | None
) -> Iterator[tuple[str, Definition]]:
    match statement:
        case ast.Import(names):
            for each in names:
                source = each.name if each.asname else each.name.partition(".")[0]
                yield each.asname or source, Definition(source, is_import=True)
        case ast.ImportFrom(module, names, level):
            try:
                source = resolve_name("." * level + (module or ""), package)
            except ImportError:  # it is relative, but the module runs as a script
                return
            for each in names:
                full_name = f"{source}.{each.name}"
                name = full_name if each.name == "*" else each.asname or each.name
                yield name, Definition(full_name, is_import=True)
        case (
            ast.Assign([ast.Name(name)], value)
            | ast.AnnAssign(ast.Name(name), _, ast.expr() as value)
            | ast.stmt(name=ast.Name(name), value=value)  # type: ignore[misc]  # `type`
        ):
            yield name, Definition(ast.unparse(value))


def definition_of(module: ModuleType, name: str) -> Definition | None:
    """Return what a module binds a name to, even by `import *`."""
    definitions = definitions_in(module)
    if name in definitions:
        return definitions[name]
    for source in [each[:-2] for each in definitions if each.endswith(".*")]:
        names = getattr(sys.modules.get(source), "__dict__", {})
        if name in names.get("__all__", () if name.startswith("_") else names):
            return Definition(f"{source}.{name}", is_import=True)
    return None


def loaded(full_name: str) -> Any:
    """Return a loaded module, or what such a module has under a name; else `MISSING`."""
    module, _, name = full_name.rpartition(".")
    # Not `getattr`, by which a package may import its parts.
    names = getattr(sys.modules.get(module), "__dict__", {})
    return names.get(name, sys.modules.get(full_name, MISSING))
