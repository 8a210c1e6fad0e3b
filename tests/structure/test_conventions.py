"""Conventions that reviewers would otherwise have to check, such as docstrings."""

import ast
import inspect
import io
import re
import tokenize
from dataclasses import fields, is_dataclass
from functools import cache
from itertools import pairwise
from pathlib import Path
from typing import get_type_hints

import pytest

import clusterkit
import clusterkit.aio
import clusterkit.aio.web
import clusterkit.blocking
import clusterkit.core
import clusterkit.discovery
import clusterkit.testing
import clusterkit.web
from clusterkit import errors
from tests.structure.public_names import (
    CLASSES,
    FUNCTIONS,
)

ROOT = Path(clusterkit.__file__).parent
MODULES = sorted(ROOT.rglob("*.py"))
ERRORS = [
    cls
    for cls in vars(errors).values()
    if isinstance(cls, type) and issubclass(cls, errors.ClusterError)
]
EXIT_STATUSES = {1, 2, 3, 4, 5}


def name_of(module):
    return str(module.relative_to(ROOT))


@cache
def source(module):
    return module.read_text()


def has_docstring(module):
    """Whether its first statement is a text; the rest of the module is not read."""
    tokens = tokenize.generate_tokens(io.StringIO(source(module)).readline)
    first = next(t for t in tokens if t.type not in {tokenize.COMMENT, tokenize.NL})
    return first.type == tokenize.STRING and bool(
        ast.get_docstring(ast.parse(first.line))
    )


def test_every_module_has_a_docstring():
    assert [name_of(module) for module in MODULES if not has_docstring(module)] == []


def test_no_docstring_has_a_markdown_fence():
    """Sphinx cannot read one. An example is an indented block."""
    fence = re.compile(r"^ +```", re.MULTILINE)
    assert [name_of(module) for module in MODULES if fence.search(source(module))] == []


def caught(handler):
    """Return the exceptions that an `except` catches, by name; "" for a bare one."""
    if handler.type is None:
        return {""}
    kinds = handler.type.elts if isinstance(handler.type, ast.Tuple) else [handler.type]
    return {ast.unparse(kind).rpartition(".")[2] for kind in kinds}


def comments(lines, handler):
    """Return the comments of an `except` block by line number."""
    block = iter(lines[handler.lineno - 1 : handler.end_lineno])
    return {
        handler.lineno - 1 + token.start[0]: token.string
        for token in tokenize.generate_tokens(lambda: next(block, ""))
        if token.type == tokenize.COMMENT
    }


def statements(node):
    """Yield all below a node that is a statement or holds some; skip expressions."""
    for field in ("body", "handlers", "orelse", "finalbody", "cases"):
        for child in getattr(node, field, ()):
            yield child
            yield from statements(child)


@cache
def handlers():
    """Return each `except` block as (place, block, its comments)."""
    found = []
    for module in MODULES:
        if re.search(r"\n[ \t]*except\b", text := source(module)):
            lines = io.StringIO(text).readlines()
            found += [
                (f"{name_of(module)}:{node.lineno}", node, comments(lines, node))
                for node in statements(ast.parse(text))
                if isinstance(node, ast.ExceptHandler)
            ]
    return found


def test_a_broad_except_reraises_or_has_a_comment():
    unexplained = []
    for place, handler, comments_at in handlers():
        if not {"", "Exception", "BaseException"} & caught(handler):
            continue
        beside = range(handler.lineno, handler.body[0].lineno)
        text = " ".join(comments_at.get(line, "") for line in beside)
        reason = re.sub(r"# noqa: [A-Z0-9, ]+", "", text)
        if not isinstance(handler.body[-1], ast.Raise) and len(reason) <= 10:
            unexplained.append(place)
    assert unexplained == []


def test_an_ignored_error_has_a_comment():
    unexplained = []
    for place, handler, comments_at in handlers():
        if isinstance(handler.body[0], ast.Pass | ast.Continue):
            lines = range(handler.lineno, handler.body[-1].end_lineno + 1)
            if not any(line in comments_at for line in lines):
                unexplained.append(place)
    assert unexplained == []


ELSEWHERE = re.compile(r"([Ss]ee|[Aa]s (for|by)?|[Ll]ike|to) ?`[\w.]+`|`\w+` mirrored")
"""Matches a docstring that refers to another one, like "See `Source.run`"."""


def test_every_public_class_has_a_docstring_of_its_own():
    assert [cls.__name__ for cls in CLASSES if "__doc__" not in vars(cls)] == []


def unexplained(function):
    """Return the parameters that a function's docstring does not explain."""
    text = inspect.getdoc(function) or ""
    if ELSEWHERE.search(text):
        return []
    return [
        p
        for p in inspect.signature(function).parameters
        if p not in {"self", "cls"}
        and not re.search(
            rf"^ +(\w+, )*{p}(, \w+)*:|`[^`]*\b{p}\b[^`]*`", text, re.MULTILINE
        )
    ]


def test_every_public_function_has_a_docstring():
    assert [name for name, (f, _) in FUNCTIONS.items() if not inspect.getdoc(f)] == []


def test_every_parameter_of_a_public_function_is_explained():
    missing = {name: unexplained(f) for name, (f, _) in FUNCTIONS.items()}
    assert {name: names for name, names in missing.items() if names} == {}


def test_every_public_coroutine_documents_its_cancellation():
    silent = []
    for name, (function, cls) in FUNCTIONS.items():
        if inspect.iscoroutinefunction(function):
            text = inspect.getdoc(function) or ""
            is_documented = "Cancellation:" in text + ((cls and cls.__doc__) or "")
            if not is_documented and not ELSEWHERE.search(text):
                silent.append(name)
    assert silent == []


def undocumented_fields(cls):
    (tree,) = ast.parse(inspect.getsource(cls)).body
    documented = {
        field.target.id
        for field, text in pairwise(tree.body)
        if isinstance(field, ast.AnnAssign) and isinstance(text, ast.Expr)
    }
    documented |= set(re.findall(r"^ +(\w+):", cls.__doc__, re.MULTILINE))
    own = {f.name for f in fields(cls) if f.name in vars(cls)["__annotations__"]}
    return own - documented


def test_every_field_of_a_public_dataclass_is_explained():
    missing = {
        c.__name__: undocumented_fields(c) for c in filter(is_dataclass, CLASSES)
    }
    assert {name: fields for name, fields in missing.items() if fields} == {}


def error_definitions():
    trees = [ast.parse(module.read_text()) for module in ROOT.glob("errors/*.py")]
    return [n for tree in trees for n in tree.body if isinstance(n, ast.ClassDef)]


def test_every_attribute_of_an_error_is_explained():
    missing = {
        f"{cls.name}.{name}"
        for cls in error_definitions()
        for name in re.findall(r"self\.(\w+) =", ast.unparse(cls))
        if f" {name}: " not in ast.get_docstring(cls)
    }
    assert missing == set()


def test_every_error_is_given_out_and_pickled_under_the_name_of_the_package():
    assert {c.name for c in error_definitions()} == {c.__name__ for c in ERRORS}
    assert {c.__module__ for c in (*ERRORS, errors.rebuilt)} == {"clusterkit.errors"}
    assert all("code" in get_type_hints(cls) for cls in ERRORS)


def test_every_error_has_a_code_of_its_own():
    codes = [cls.code for cls in ERRORS]
    assert sorted(codes) == sorted(set(codes))


def test_every_error_has_an_exit_status_and_a_docstring():
    assert [e.__name__ for e in ERRORS if e.exit_status not in EXIT_STATUSES] == []
    assert [e.__name__ for e in ERRORS if "__doc__" not in vars(e)] == []


def test_the_top_level_has_only_the_expected_files():
    top = ROOT.parent
    if not (top / "pyproject.toml").exists():
        pytest.skip("not a checkout")
    shown = {p.name for p in top.iterdir() if not p.name.startswith(".")}
    assert shown - {"__pycache__", "LICENSE"} == {
        "pyproject.toml",
        "clusterkit",
        "bin",
        "tests",
        "docs",
        "README.md",
    }


@pytest.mark.parametrize(
    ("pattern", "modules"),
    [
        (r"\bsignature\(|get_annotations\(|_current_frames", {"introspection.py"}),
        (
            r"\.f_locals",
            {
                "runtime/process/stuck_handlers.py",
                "aio/open_blocks.py",
                "sagas/steps/loop_items.py",
            },
        ),  # of a task of its own thread
        (r"os\.f(data)?sync", {"net/disk.py"}),
    ],
)
def test_what_differs_between_pythons_and_systems_is_in_one_place(pattern, modules):
    assert {name_of(m) for m in MODULES if re.search(pattern, source(m))} == modules
