"""Finds the warnings and errors that the source logs.

`log_events.toml` has the meaning and the remedy of each.
"""

from __future__ import annotations

import ast
import re
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

SOURCE = Path(__file__).parents[2] / "clusterkit"

WRITERS = "leftover log log_actor log_change logged report report_task run_detached say warn Edit"
"""The functions that take the name of an event. A new such helper belongs here."""

WRITER = re.compile(f"_?({WRITERS.replace(' ', '|')})")
WRITES = re.compile(f"({WRITERS.replace(' ', '|')})[(,]")
"""A quick search, which spares most of the parsing."""

EVENT = re.compile(r"[a-z]+(_[a-z]+)*")
QUIET = {"logging.INFO", "logging.DEBUG"}
NO_WARNINGS = {"name", "member_back", "member_up", "member_suspect", "member_left"}
"""A reason of a refusal, and events that share a call with a warning."""

COMPUTED = {
    "event.__name__.lower()": "busy dropped",
    "f'member_{kind}'": "member_down",
    "f'http_{reason}'": "http_url http_url_taken http_not_allowed http_contested "
    "http_counters http_forged http_ring http_name_taken http_replayed http_full",
}
"""The events that an expression stands for."""

BUILT_BY_HAND = {"log_dropped"}
"""This record cannot go through the log, which is full."""


def texts(node: ast.expr, scope: list[ast.AST]) -> Iterator[str]:
    """Yield the texts that an argument can be, by the assignments in its scope."""
    match node:
        case ast.Constant(value=str(text)):
            yield text
        case ast.JoinedStr() | ast.Call():
            yield from COMPUTED.get(ast.unparse(node), "").split()
        case ast.IfExp(body=one, orelse=other):
            yield from texts(one, scope)
            yield from texts(other, scope)
        case ast.Subscript(value=ast.Name(id="_LOGGED") as table):
            yield from texts(table, scope)
        case ast.Dict(values=values):
            for value in values:
                yield from texts(value, [])
        case ast.Name(id="event" | "kind" | "_LOGGED" as name):
            for target, value in assignments(scope):
                if getattr(target, "id", "") == name != getattr(value, "id", ""):
                    yield from texts(value, scope)


def assignments(scope: list[ast.AST]) -> Iterator[tuple[ast.expr, ast.expr]]:
    for node in scope:
        match node:
            case ast.Assign([ast.Tuple(targets)], ast.Tuple(values)):
                yield from zip(targets, values, strict=False)
            case ast.Assign([target], value) | ast.AnnAssign(target, _, value):
                yield target, value


def events_of(call: ast.Call, scope: list[ast.AST]) -> list[str]:
    """Return the warnings and errors that a call may log."""
    called, *arguments = call.func, *call.args
    if getattr(called, "id", "") == "partial":
        called, *arguments = arguments
    if not WRITER.fullmatch(getattr(called, "id", getattr(called, "attr", ""))):
        return []
    given = [ast.unparse(each) for each in (*arguments, *call.keywords)]
    if QUIET & {text.removeprefix("level=") for text in given}:
        return []
    named = ([*filter(EVENT.fullmatch, texts(each, scope))] for each in arguments)
    return next(filter(None, named), [])


def in_module(text: str) -> set[str]:
    """Return the warnings and errors that a module logs."""
    module, lines = ast.parse(text), text.splitlines()
    functions = (
        node
        for top in module.body
        for node in (top.body if isinstance(top, ast.ClassDef) else [top])
        if WRITES.search("".join(lines[node.lineno - 1 : node.end_lineno]))
    )
    scopes = ([*ast.walk(function), *module.body] for function in functions)
    return {
        event
        for scope in scopes
        for node in scope
        if isinstance(node, ast.Call)
        for event in events_of(node, scope)
    }


def in_source() -> set[str]:
    modules = (path.read_text("utf-8") for path in SOURCE.rglob("*.py"))
    found = (in_module(text) for text in modules if WRITES.search(text))
    return BUILT_BY_HAND.union(*found) - NO_WARNINGS
