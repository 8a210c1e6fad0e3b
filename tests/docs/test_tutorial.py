"""The first pages of the guide, and the README, work in an empty folder."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
from contextlib import closing
from itertools import pairwise
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.fronts.web.dashboard.chromium import PROGRAM, chromium

from .checkouts import ROOT, Checkout, clean_environment, run_python
from .follower import Follower, commands
from .pages import blocks

pytestmark = pytest.mark.timeout(300)

README = ROOT / "README.md"
DOCS = ROOT / "docs"
ON_ACTORS = ["genserver", "prompt", "create-cluster", "when-actors-fail", "services"]
ON_ENTITIES = ["entities", "durable-entities", "posts-and-reminders"]


@pytest.fixture
def reader(tmp_path, request):
    """A newcomer in an empty folder, who has installed what these tests have."""
    environment = clean_environment()
    environment["PATH"] = f"{Path(sys.executable).parent}:{environment['PATH']}"
    environment["PYTHONPATH"] = str(ROOT)
    # The plugins of our own tests are not installed there.
    environment["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    environment |= getattr(request, "param", {})
    with closing(Follower(Checkout(tmp_path, environment), tmp_path)) as follower:
        yield follower


def test_the_order_of_the_readme_survives_its_crash(tmp_path):
    program, typed = next(
        pair for pair in pairwise(blocks(README)) if pair[0].saved_as == "order.py"
    )
    (tmp_path / program.saved_as).write_text(program.text, encoding="utf-8")
    runs = [
        subprocess.run(
            [sys.executable, *command.split()[1:]],
            cwd=tmp_path,
            capture_output=True,
            text=True,
            timeout=100,
            check=False,
        )
        for command in commands(typed.text)
    ]
    assert [(run.returncode, run.stdout, run.stderr) for run in runs] == [
        (-signal.SIGKILL, "charged the card\n", ""),
        (0, "shipped the parcel\n", ""),
    ]


def test_the_nodes_of_the_readme_meet_and_answer_a_call_at_the_prompt(reader):
    _, rest = README.read_text(encoding="utf-8").split("## A GenServer")
    actors, _ = rest.split("## How the core works")
    typed = set(re.findall(r"^foo> (\w+)", actors, re.MULTILINE))
    assert typed == {"meet", "insert", "inspect", "call", "cast", "remove"}
    reader.follow(actors)


def test_the_hosts_of_the_readme_meet_through_their_store(reader):
    _, rest = README.read_text(encoding="utf-8").split("## A saga")
    saga, hosts = rest.split("## Django")[0].split("A *host* is")
    assert "--meet" not in hosts
    assert "`cluster-cli -p 7022 nodes` lists both" in hosts
    reader.follow(saga.split("```sh")[0] + "```sh\ncluster-cli cookie new\n```")
    reader.follow(hosts)
    listing = "```sh\ncluster-cli -p 7022 nodes\n```\n<!-- test: eventually -->\n"
    reader.follow(f"{listing}```text\n…one…\n…two…\n```")


@pytest.mark.parametrize(
    "reader", [{"PYTEST_PLUGINS": "pytest_trio.plugin"}], indirect=True
)
def test_plain_actors_run_on_two_nodes_under_pytest_trio(reader, tmp_path):
    for name in ("counter.py", "two_nodes.py"):
        shutil.copy(DOCS / "examples" / name, tmp_path)
    reader.follow("```sh\npython -m pytest -q two_nodes.py\n```")
    reader.follow("```text\n1 passed…\n```")


def follow_guide(reader, names):
    for name in names:
        reader.follow((DOCS / "guide" / f"{name}.md").read_text(encoding="utf-8"))


def check_types(folder):
    options = ["--strict", "--follow-imports=silent", "--no-error-summary"]
    options += ["--config-file=", f"--cache-dir={ROOT / '.mypy_cache' / 'docs'}"]
    run = run_python("-m", "mypy", *options, *folder.glob("*.py"))
    assert (run.stdout, run.stderr) == ("", "")


@pytest.mark.timeout(600)
def test_the_tutorial_ends_with_typed_code_and_a_live_page(reader, tmp_path):
    if PROGRAM is None and not os.environ.get("CI"):
        pytest.skip("needs Chromium: apt-get install chromium")
    follow_guide(reader, ON_ACTORS)
    check_types(tmp_path)
    for name in ("crash.py", "canteen.py"):  # they need the poll to be a `GenServer`
        (tmp_path / name).unlink()
    follow_guide(reader, ON_ENTITIES)
    feeds = (DOCS / "how-to" / "feeds.md").read_text(encoding="utf-8")
    with_polls, _ = feeds.split("## Beyond the polls")
    reader.follow(with_polls)

    with chromium() as browser:
        first, second = tabs = [browser.new_page(), browser.new_page()]
        for tab in tabs:
            tab.goto(reader.with_ports("http://127.0.0.1:8000"))
        first.click("#soup")
        for tab in tabs:
            expect(tab.locator("button")).to_have_text(["1", "0"])

        held = []
        first.route("**/votes/*", lambda route: held.append(route), times=1)
        first.click("#pizza")
        expect(first.get_by_role("status")).to_contain_text("waits for the server")
        held[0].continue_()
        expect(first.get_by_role("status")).to_be_empty()

        phone = browser.new_page(is_mobile=True, viewport={"width": 360, "height": 640})
        phone.goto(first.url)
        assert phone.evaluate("innerWidth") == 360

        reader.stop("uvicorn")
        second.click("#soup")
        expect(second.get_by_role("status")).to_contain_text("waits for the server")
        reader.follow("```sh\nuvicorn app:app\n```")
        second.click("#pizza")
        for tab in tabs:
            expect(tab.locator("button")).to_have_text(["2", "2"])
            expect(tab.get_by_role("status")).to_be_empty()

    check_types(tmp_path)
