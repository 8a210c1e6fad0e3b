"""Whatever shows a step with `tries=` also shows `fails_on=`, since a bug would use them up."""

import ast
import builtins
import re
import socket

import httpx
import pytest

from .checkouts import ROOT
from .pages import PAGES, name_of

TRIES = re.compile(r"(?<!\w)tries=")


def bare_in_text(text: str) -> list[str]:
    """Return the paragraphs, items and tables that have `tries=` without `fails_on=`."""
    parts = re.split(r"\n\s*\n|\n- ", text)
    return [part for part in parts if TRIES.search(part) and "fails_on=" not in part]


def bare_in_code(source: str) -> list[str]:
    """Return the same for calls with a `step`, also through `partial`, and for docstrings."""
    found = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Call):
            options = {keyword.arg for keyword in node.keywords}
            if "tries" in options and "fails_on" not in options:
                called = " ".join(map(ast.unparse, [node.func, *node.args[:1]]))
                found += [ast.unparse(node)] if ".step" in called else []
        elif isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            found += bare_in_text(str(node.value.value))
    return found


def test_the_pages_name_the_errors_that_use_up_tries():
    found = {name_of(page): bare_in_text(page.read_text("utf-8")) for page in PAGES}
    assert {page: parts for page, parts in found.items() if parts} == {}


def test_the_examples_docstrings_and_the_demo_name_them():
    paths = [*(ROOT / "docs").rglob("*.py"), *(ROOT / "clusterkit").rglob("*.py")]
    sources = [path.read_text("utf-8") for path in paths]
    assert [x for one in sources if TRIES.search(one) for x in bare_in_code(one)] == []


@pytest.mark.parametrize(
    ("source", "is_bare"),
    [
        ("run.step('a', f, tries=3)", True),
        ("partial(run.step, tries=3)", True),
        ("run.step('a', f, tries=3, fails_on=OSError)", False),
        ("step._replace(tries=3)", False),
        ("'''Pass `tries=3`.\n\nOr `fails_on=`.'''", True),
        ("'''Pass `tries=3, fails_on=OSError`, or `retries=3`.'''", False),
    ],
)
def test_the_check_finds_bare_tries(source, is_bare):
    assert bool(bare_in_code(source)) == is_bare


def errors_of_httpx():
    """Return what it raises for a refused connection, a silent server and a 503."""
    with socket.socket() as server, httpx.Client(trust_env=False) as client:
        server.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{server.getsockname()[1]}"
        with pytest.raises(httpx.ConnectError) as refused:
            client.get(url)
        server.listen()
        with pytest.raises(httpx.TimeoutException) as silent:
            client.get(url, timeout=0.01)
    with pytest.raises(httpx.HTTPStatusError) as busy:
        httpx.Response(503, request=httpx.Request("GET", url)).raise_for_status()
    return refused.value, silent.value, busy.value


def test_the_class_in_each_example_matches_the_errors_of_the_manuals_client():
    paths = [page for page in PAGES if page.stem != "changelog"]
    paths += [*(ROOT / "docs/examples").rglob("*.py")]
    named = {
        (path.name, name)
        for path in paths
        for name in re.findall(r"fails_on=([\w.]+)", path.read_text("utf-8"))
    }
    assert {"sagas.md", "failures.md"} <= {page for page, _ in named}
    errors = errors_of_httpx()
    for page, name in named:
        module = httpx if name.startswith("httpx.") else builtins
        cls = getattr(module, name.removeprefix("httpx."))
        assert all(isinstance(error, cls) for error in errors), f"{name} in {page}"
