"""Finds in a module's source the names that only type checkers see.

Those are the imports and aliases under `if TYPE_CHECKING:`. Nothing is imported here, so an
import counts only if the program has loaded its module.
"""

from __future__ import annotations

import ast
import sys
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
    """Return what a module defines for type checkers, its imports and its `type` statements."""
    try:
        body = ast.parse(getsource(module)).body
    except (OSError, SyntaxError, TypeError):  # it has no source
        return {}
    package = module.__package__
    found: dict[str, Definition] = {}
    for statement in body:
        if isinstance(statement, ast.If) and _is_for_checkers(statement.test):
            for each in statement.body:
                found.update(_defined_by(each, package))
        elif type(statement).__name__ in ("ImportFrom", "TypeAlias"):
            found.update(_defined_by(statement, package))
    return found


def _is_for_checkers(test: ast.expr) -> bool:
    return ast.unparse(test).rpartition(".")[2] == "TYPE_CHECKING"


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
                yield each.asname or each.name, Definition(full_name, is_import=True)
        case (
            ast.Assign([ast.Name(name)], value)
            | ast.AnnAssign(ast.Name(name), _, ast.expr() as value)
            | ast.stmt(name=ast.Name(name), value=value)  # type: ignore[misc]  # `type`
        ):
            yield name, Definition(ast.unparse(value))


def loaded(full_name: str) -> Any:
    """Return a loaded module, or what such a module has under a name; else `MISSING`."""
    module, _, name = full_name.rpartition(".")
    # Not `getattr`, by which a package may import its parts.
    names = getattr(sys.modules.get(module), "__dict__", {})
    return names.get(name, sys.modules.get(full_name, MISSING))
