"""Checks of the site that `bin/docs build` has made.

pytest collects this file only if it is named, as in `.ci/run`: a build takes half a minute.
"""

from __future__ import annotations

import importlib
import inspect
import re
import shutil
import subprocess
import sys
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest
from bs4 import BeautifulSoup
from playwright.sync_api import expect
from sphinx.util.inventory import InventoryFile

from tests.fronts.web.dashboard.chromium import chromium

from .checkouts import ROOT

SITE = ROOT / ".site" / "html"
API = sorted((ROOT / "docs" / "reference" / "api").glob("*.rst"))
MODULES = (
    "aio aio.web blocking core discovery errors events metrics testing"
    " testing.aio tracing web"
)
INTERNAL = {"ENDS_PROGRAM", "attributes_of", "not_installed", "rebuilt", "subclasses"}
"""Names in these modules that only clusterkit itself uses."""

# What a release promises, apart from the code, so that neither can lose a name
# without somebody noticing.
PROMISED = {
    "clusterkit": "create_cluster ClusterNode GenServer call cast later Caller ActorRef "
    "Answer Down Rejected NodeInfo Config register",
    "ClusterNode": "name host port address incarnation kernel gossip ring start stop "
    "pause resume ref call cast cast_nowait multi_call abcast meet ping events "
    "statistics serve_forever shutdown",
    "Kernel": "connect disconnect is_connected links",
    "GossipRing": "join meet insert minsert update remove mremove leave name ring clock "
    "find next prev range select_random on_process",
    "GenServer": "restart intensity mailbox node name ref caller init terminate "
    "handle_call handle_cast handle_info on_call on_cast monitor monitor_node demonitor",
    "Caller": "node reply",
    "ActorRef": "call cast cast_nowait within name node",
    "Answer": "node value error ok",
    "NodeInfo": "id host port",
    "NodeStatistics": "links actors pending_calls dropped busy late_replies undelivered refused "
    "unknown_casts undecodable foreign_gossip rejected handshakes loop_lag",
    "LinkStatistics": "peer address state outbox outbox_bytes unacked unacked_bytes "
    "dropped reconnects last_seen",
    "ActorStatistics": "name type state mailbox handled dropped restarts",
    "VectorClock": "insert update increment remove merge descends concurrent trim get "
    "get_count get_insert get_timestamp has nodes size to_json from_json",
    "Entry": "count insert time",
    "HashRing": "insert update remove get is_defined weight weights nodes size "
    "number_nodes positions find next prev range_next range_prev merge intersect "
    "to_json from_json",
    "ClusterSimulation": "start partition heal cut delay loss crash restart converged "
    "rng now",
    "Trace": "hash lines seconds",
    "core": "rounds",
    "testing": "simulate MemoryNetwork MemoryDisk",
    "events": "RingChanged RingConflict Left Removed EventsLost LinkUp "
    "LinkDown LinkGivenUp Undelivered Refused ActorRestarted ActorGaveUp",
}


@pytest.fixture(scope="module")
def names():
    """The full names that the site describes."""
    inventory = InventoryFile.loads((SITE / "objects.inv").read_bytes(), uri="")
    kinds = inventory.data.items()
    return {name for kind, found in kinds if kind.startswith("py:") for name in found}


@pytest.mark.parametrize("owner", PROMISED)
def test_every_promised_name_is_described(owner, names):
    ends = {".".join(name.split(".")[-2:]) for name in names}
    assert {f"{owner}.{name}" for name in PROMISED[owner].split()} - ends == set()


@pytest.mark.parametrize("module", ["", *MODULES.split()])
def test_every_public_name_is_described_as_it_is_imported(module, names):
    package = importlib.import_module(f"clusterkit.{module}".rstrip("."))
    public = {
        f"{package.__name__}.{name}"
        for name, thing in vars(package).items()
        if not name.startswith("_") and not inspect.ismodule(thing)
        if name not in {"annotations", *INTERNAL}
    }
    assert public - names == set()


@pytest.mark.parametrize("page", API, ids=lambda page: page.stem)
def test_no_markup_is_left_in_the_api(page):
    html = (SITE / page.relative_to(ROOT)).with_suffix(".html").read_text()
    article = BeautifulSoup(html, "html.parser").article
    signatures = [part.extract().text for part in article.select("dt.sig")]
    assert [text for text in signatures if re.search(r"~|<\w+ |\*\*\*", text)] == []
    for code in article.select("code, pre"):
        code.decompose()
    sections = "Args|Attributes|Class attributes|Guarantees|Cancellation"
    left = rf".*(?:[`\\]|\*\*|:[a-z]+:|\.\. \w|>>>| -- |(?:{sections}):).*"
    assert re.findall(left, article.text) == []


def test_the_overviews_of_the_api_lead_to_each_page_and_repeat_none():
    links = set()
    for name in ("api", "api-more"):
        html = (SITE / f"docs/reference/{name}.html").read_text()
        article = BeautifulSoup(html, "html.parser").article
        links |= {link["href"] for link in article.select("td a")}
        assert article.select("h2, pre") == []
    assert {f"api/{page.stem}.html" for page in API} - links == set()


def test_the_sidebar_has_the_sections_of_the_index():
    soup = BeautifulSoup((SITE / "docs/index.html").read_text(), "html.parser")
    captions = [part.text for part in soup.select(".sidebar-tree .caption")]
    assert captions == ["Guide", "Recipes", "Reference", "Project", "Internals"]


def test_no_page_loads_anything_from_another_host():
    loads = re.compile(
        r"""(?:<link[^>]* href=| src=|url\(|@import )["']?(?:https?:)?//"""
    )
    files = [*SITE.rglob("*.html"), *SITE.rglob("*.css")]
    pages = [file for file in files if "_downloads" not in file.parts]
    assert [file for file in pages if loads.search(file.read_text())] == []


def test_the_build_fails_for_each_kind_of_broken_link(tmp_path):
    docs = tmp_path / "docs"
    (docs / "reference").mkdir(parents=True)
    shutil.copytree(ROOT / "docs" / "_site", docs / "_site")
    shutil.copy(ROOT / "docs" / "conf.py", docs)
    (tmp_path / "README.md").write_text("# Read me\n[a](docs/no-page.md)")
    (docs / "unlisted.md").write_text("# Unlisted")
    (docs / "reference" / "api.md").write_text("# API")
    (docs / "index.md").write_text(
        "# Index\n- [a](reference/api.md)\n\nSee [b](../README.md#no-heading), [c](#not-here), "
        "[d](reference/api.md#NoName), [e](examples/no_file.py), ![f](no-picture.png)."
    )
    build = [sys.executable, "-m", "sphinx", "-qW", "-c", docs, ".", ".site"]
    run = subprocess.run(
        build, cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert run.returncode == 1
    faults = "no-page no-heading not-here NoName no_file no-picture unlisted store#migrations"
    assert [fault for fault in faults.split() if fault not in run.stderr] == []


@pytest.fixture(scope="module")
def tab():
    """A window as narrow as a phone, and the address of the site."""
    handler = partial(SimpleHTTPRequestHandler, directory=SITE)
    with (
        ThreadingHTTPServer(("127.0.0.1", 0), handler) as server,
        chromium() as browser,
    ):
        threading.Thread(target=server.serve_forever).start()
        try:
            yield browser.new_page(
                base_url=f"http://127.0.0.1:{server.server_port}",
                viewport={"width": 380, "height": 800},
            )
        finally:
            server.shutdown()


@pytest.mark.parametrize(
    ("query", "text"),
    [
        ("clusterkit.DurableEntity", "Guarantees"),
        ("clusterkit.aio.web.lifespan", "Parameters"),
        ("clusterkit.ActorRef.call", "Cancellation"),
    ],
)
def test_search_leads_to_the_docstring(tab, query, text):
    tab.goto(f"/search.html?q={query}")
    tab.locator("ul.search").get_by_role("link", name=query, exact=True).click()
    expect(tab.locator("dt:target ~ dd")).to_contain_text(text)


def test_the_root_leads_to_the_index_and_on_to_an_example(tab):
    tab.goto("/")
    tab.locator("article").get_by_role("link", name="hello.py").first.click()
    expect(tab.locator("article pre")).to_contain_text("create_cluster")


def test_the_dockerfile_is_shown(tab):
    tab.goto("/docs/how-to/web-frameworks.html")
    tab.locator("article").get_by_role("link", name="Dockerfile").first.click()
    expect(tab.locator("article pre")).to_contain_text("FROM")


@pytest.mark.parametrize(
    ("query", "page"),
    [
        ("TestClient", "guide/testing"),
        ("dependency injection", "reference/settings"),
        ("expire", "guide/posts-and-reminders"),
    ],
)
def test_search_knows_the_words_of_newcomers(tab, query, page):
    tab.goto(f"/search.html?q={query}")
    expect(tab.locator(f"ul.search a[href*='{page}.html']").first).to_be_visible()


@pytest.mark.parametrize(
    ("query", "sections"),
    [
        ("alembic", "how-to/store#migrations"),
        ("task queue", "how-to/from-celery#from-celery-in-django"),
        ("Django", "how-to/from-celery#from-celery-in-django"),
        ("Celery", "how-to/from-celery#from-celery-in-django"),
        ("saga", "guide/sagas#sagas"),
        (
            "webhook",
            "guide/sagas#wait-for-a-webhook-or-a-person how-to/webhooks#deliver-webhooks-from-a-queue",
        ),
        (
            "webhooks",
            "guide/sagas#wait-for-a-webhook-or-a-person how-to/webhooks#deliver-webhooks-from-a-queue",
        ),
        ("approval", "guide/sagas#wait-for-a-webhook-or-a-person"),
        ("retry", "guide/sagas#when-something-fails"),
        ("GDPR", "how-to/repair-an-entity#erase-the-customer"),
        ("pagination", "how-to/find-entities#a-page-of-open-orders"),
        ("outbox", "how-to/sqlalchemy-and-django#from-your-transaction-to-an-entity"),
        ("idempotency", "guide/durable-entities#serve-it"),
        (
            "cron",
            "how-to/only-one-at-a-time#run-a-job-on-one-node guide/posts-and-reminders#reminders",
        ),
        (
            "migration",
            "guide/change-your-code#raise-the-version how-to/store#migrations",
        ),
    ],
)
def test_search_begins_with_the_sections_for_a_task(tab, query, sections):
    wanted = {f"docs/{s.replace('#', '.html#')}" for s in sections.split()}
    tab.goto(f"/search.html?q={query}")
    links = tab.locator("ul.search > li > a")
    found = [links.nth(n).get_attribute("href") for n in range(len(wanted))]
    assert {link.removeprefix("./") for link in found} == wanted
    for link in found:
        tab.goto(f"/{link}")
        word = query.removesuffix("s")
        expect(tab.locator("section:target")).to_contain_text(word, ignore_case=True)


def test_blocking_functions_return_nothing_async():
    pages = (SITE / "docs/reference/api").glob("*.html")
    texts = (page.read_text() for page in pages)
    defining = "".join(text for text in texts if 'id="clusterkit.blocking.' in text)
    soup = BeautifulSoup(defining, "html.parser")
    for name in ("create_cluster", "create_client", "process_node", "process_client"):
        assert "Async" not in soup.find(id=f"clusterkit.blocking.{name}").get_text()


@pytest.mark.parametrize(
    "page", ["README", "docs/reference/settings", "docs/reference/api/nodes"]
)
def test_a_page_fits_a_narrow_window(tab, page):
    tab.goto(f"/{page}.html")
    assert tab.evaluate("document.documentElement.scrollWidth") <= 380
