"""The commands on the pages work, in order, in a fresh checkout.

The first of them does it with a real Python, a real pip and the real packages.
What needs that set-up stands in this one file, which one process runs: another
would have a set-up of its own. It takes twenty seconds, so these tests are long.
"""

from __future__ import annotations

import re
import shlex
from contextlib import closing
from typing import TYPE_CHECKING

import pytest

import clusterkit
from clusterkit.cli.main import VERSION
from clusterkit.cli.parsing.command_table import COMMANDS
from clusterkit.cli.parsing.parser import parse

from .checkouts import ROOT
from .follower import Follower, commands
from .pages import LINK, PAGES, blocks

pytestmark = pytest.mark.timeout(400)  # whichever test comes first sets up a checkout

if TYPE_CHECKING:
    from pathlib import Path

    from .conftest import FirstRun
    from .pages import Block

FOLLOWED = [f"docs/how-to/{name}.md" for name in ("security", "tls", "discovery")]
SPAN = re.compile(r"`(?:bin/)?cluster-cli ([^`<\[*…]+)`")
IN_SENTENCES = {c for page in PAGES for c in SPAN.findall(page.read_text("utf-8"))}
LANGUAGES = {"sh", "console", "ini"}
LINES = [b for page in PAGES for b in blocks(page) if b.language in LANGUAGES]


@pytest.mark.full  # the recorded time leaves out the installation in `first_run`
def test_without_a_network_the_remedy_is_named(first_run: FirstRun) -> None:
    assert first_run.offline.returncode == 2
    assert "PIP_INDEX_URL" in first_run.offline.stderr
    assert first_run.offline.stdout == ""


@pytest.mark.full  # the recorded time leaves out the installation in `first_run`
def test_two_first_runs_at_once_both_succeed(first_run: FirstRun) -> None:
    printed = [(run.returncode, run.stdout) for run in first_run.together]
    assert printed == [(0, f"{VERSION}\n")] * 2


@pytest.mark.full  # the recorded time leaves out the installation in `first_run`
def test_the_package_has_the_version_of_the_code(first_run: FirstRun) -> None:
    show = "from importlib.metadata import version; print(version('clusterkit'))"
    run = first_run.checkout.run(".venv/bin/python", "-c", show)
    assert run.stdout == f"{clusterkit.__version__}\n"


@pytest.mark.full  # the recorded time leaves out the installation in `first_run`
def test_set_up_runs_the_checkout_itself(first_run: FirstRun) -> None:
    where = "import clusterkit; print(clusterkit.__file__)"
    run = first_run.checkout.run(".venv/bin/python", "-c", where)
    assert run.stdout.startswith(str(first_run.checkout.path))


@pytest.mark.full  # the recorded time leaves out the installation in `first_run`
def test_the_page_of_the_package_has_no_relative_links(first_run: FirstRun) -> None:
    text = "metadata('clusterkit')['Description']"
    show = f"from importlib.metadata import metadata; print({text})"
    run = first_run.checkout.run(".venv/bin/python", "-X", "utf8", "-c", show)
    assert "python -m pip install path/to/clusterkit" in run.stdout
    assert "docs/index.md" in run.stdout
    targets = LINK.findall(run.stdout)
    assert targets
    assert [t for t in targets if not t.startswith(("https://", "#"))] == []


@pytest.mark.full  # the recorded time leaves out the installation in `first_run`
def test_the_first_screen_of_the_readme_works(
    first_run: FirstRun, tmp_path: Path
) -> None:
    screen = (ROOT / "README.md").read_text(encoding="utf-8").split("```python")[0]
    with closing(Follower(first_run.checkout, tmp_path)) as newcomer:
        newcomer.follow(screen)


@pytest.mark.parametrize("page", FOLLOWED)
@pytest.mark.full  # the recorded time leaves out the installation in `first_run`
def test_newcomer_can_follow(page: str, first_run: FirstRun, tmp_path: Path) -> None:
    newcomer = Follower(first_run.checkout, tmp_path)
    try:
        newcomer.follow((ROOT / page).read_text(encoding="utf-8"))
    finally:
        newcomer.close()


@pytest.mark.parametrize(
    "block", [b for b in LINES if "cluster-cli" in b.text], ids=str
)
def test_command_lines_are_understood(block: Block) -> None:
    text = block.text.replace("%l", "one").replace("%H", "one.example.org")
    for command in commands(text):
        words = shlex.split(re.sub(r"^(\$ |ExecStart=)", "", command), comments=True)
        if words[:1] and words[0].endswith("cluster-cli") and "[options]" not in words:
            parse(words[1 : words.index(">") if ">" in words else None])


@pytest.mark.parametrize("command", sorted(IN_SENTENCES))
def test_commands_within_sentences_are_understood(command: str) -> None:
    words = shlex.split(command)
    if words[1:]:
        parse(words)
    else:
        assert words[0] in COMMANDS or words[0].startswith("-")
