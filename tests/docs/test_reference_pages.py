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

from . import reference_pages as pages
from .checkouts import run_python
from .pages import LINK, PAGES, name_of

API = pages.FOLDER / "api.md"


@pytest.mark.parametrize("file", pages.PAGES)
def test_the_committed_page_is_what_the_code_says(file):
    assert (pages.FOLDER / file).read_text() == pages.PAGES[file](), (
        "run: python tests/docs/reference_pages.py"
    )


@pytest.mark.full
@pytest.mark.timeout(360)
def test_the_plain_api_is_what_the_code_says():
    run = run_python("docs/_site/plain_api.py")
    assert (run.stderr, run.returncode) == ("", 0)
    lines = zip_longest(API.read_text("utf-8").splitlines(), run.stdout.splitlines())
    for committed, current in lines:  # pytest is slow to compare whole pages
        assert committed == current, "run: bin/docs api"


def test_each_link_to_the_api_has_one_anchor_in_the_plain_page():
    anchors = Counter(re.findall(r'<a id="(.*?)">', API.read_text("utf-8")))
    links = [
        (name_of(page), name)
        for page in PAGES
        for target in LINK.findall(page.read_text("utf-8"))
        for file, _, name in [target.partition("#")]
        if name and (page.parent / (file or page.name)).resolve() == API.resolve()
    ]
    assert len(links) > 100
    assert [(page, name) for page, name in links if anchors[name] != 1] == []


def test_an_anchor_of_the_plain_api_leads_to_signature_and_docstring():
    entry = API.read_text("utf-8").split('<a id="ActorRef.call">')[1].split("\n###")[0]
    assert "call(handler: CallHandler[S_co, P, R], /, *args: P.args" in entry
    assert ActorRef.call.__doc__.splitlines()[0] in entry
    assert "\n- `MailboxFull`, `OutboxFull` " in entry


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
