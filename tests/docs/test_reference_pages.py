"""The generated pages are current, and leave nothing unexplained."""

from __future__ import annotations

import ast
import inspect
import re
from collections import Counter
from dataclasses import fields
from itertools import pairwise, zip_longest

import pytest

from clusterkit import ActorRef, events
from tests.promises import Promise

from . import log_events, reference_pages as pages
from .checkouts import run_python
from .pages import LINK, PAGES, name_of

API = pages.FOLDER / "api.md"
BOTH = [API, pages.FOLDER / "api-more.md"]


@Promise("api-keeps-meaning")
@pytest.mark.parametrize("file", pages.PAGES)
def test_the_committed_page_is_what_the_code_says(file):
    assert (pages.FOLDER / file).read_text() == pages.PAGES[file](), (
        "run: python tests/docs/reference_pages.py"
    )


@pytest.mark.timeout(360)
def test_the_plain_api_is_what_the_code_says(tmp_path):
    run = run_python("docs/_site/plain_api.py", str(tmp_path))
    assert (run.stderr, run.returncode) == ("", 0)
    for api in BOTH:
        both = (
            file.read_text("utf-8").splitlines() for file in (api, tmp_path / api.name)
        )
        for committed, current in zip_longest(*both):  # pytest is slow with whole pages
            assert committed == current, "run: bin/docs api"


@pytest.mark.parametrize("api", BOTH, ids=name_of)
def test_each_link_to_the_api_has_one_anchor_in_the_plain_page(api):
    anchors = Counter(re.findall(r'<a id="(.*?)">', api.read_text("utf-8")))
    links = [
        (name_of(page), name)
        for page in PAGES
        for target in LINK.findall(page.read_text("utf-8"))
        for file, _, name in [target.partition("#")]
        if name and (page.parent / (file or page.name)).resolve() == api.resolve()
    ]
    assert len(links) > 50
    assert [(page, name) for page, name in links if anchors[name] != 1] == []


def test_an_anchor_of_the_plain_api_leads_to_signature_and_docstring():
    entry = API.read_text("utf-8").split('<a id="ActorRef.call">')[1].split("\n###")[0]
    assert "call(handler: CallHandler[S_co, P, R], /, *args: P.args" in entry
    assert ActorRef.call.__doc__.splitlines()[0] in entry
    assert "\n- `MailboxFull`, `OutboxFull`: " in entry


def test_the_page_of_log_events_has_the_warnings_and_errors_of_the_source():
    names = [
        n for events in pages.log_sections().values() for n in events if n != "text"
    ]
    assert sorted(names) == sorted(log_events.in_source()), "edit log_events.toml"


@pytest.mark.parametrize(
    ("code", "found"),
    [
        ('log(logger, logging.ERROR, "a_b", reason="c")', {"a_b"}),
        ('log(logger, logging.INFO, "a_b")', set()),
        ('partial(tasks.report_task, "a_b", record)', {"a_b"}),
        ('event, n = "a" if x else "b", 1; self._report(event)', {"a", "b"}),
    ],
)
def test_a_warning_is_found_behind_helpers_and_variables(code, found):
    assert log_events.in_module(f"def f(): {code}") == found


def test_each_mistake_is_an_event_of_the_log():
    assert {
        name for part in pages.log_sections().values() for name in part
    } >= pages.MISTAKES


def test_every_field_of_config_stands_in_one_group():
    grouped = " ".join(pages.FIELDS.values()).split()
    assert sorted(grouped) == sorted(pages.defaults())


EVENTS = [
    kind
    for kind in vars(events).values()
    if inspect.isclass(kind) and issubclass(kind, events.Event) and kind != events.Event
]


@pytest.mark.parametrize("kind", [*EVENTS, events.RingEntry])
def test_every_field_of_every_event_is_explained(kind):
    tree = ast.parse(inspect.getsource(kind)).body[0].body
    said = {
        field.target.id
        for field, text in pairwise(tree)
        if isinstance(field, ast.AnnAssign) and isinstance(text, ast.Expr)
    }
    assert said == {f.name for f in fields(kind)}


def test_every_row_of_every_page_says_something():
    for file in pages.PAGES:
        text = (pages.FOLDER / file).read_text()
        assert re.findall(r"^.*\|\s*\|$", text, re.MULTILINE) == []


def test_every_error_has_a_code_of_its_own():
    codes = [cls.code for cls in pages.error_tree()]
    assert len(set(codes)) == len(codes)
