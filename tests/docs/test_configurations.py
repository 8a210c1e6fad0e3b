"""Every configuration on the pages starts a node, on a simulated network and disk."""

from __future__ import annotations

import re
import shlex
import shutil
from typing import TYPE_CHECKING

import pytest
import trio

from clusterkit import DurableEntity, call, create_cluster
from clusterkit.cli.output.printer import Output
from clusterkit.cli.parsing.parser import parse
from clusterkit.cli.run.foreground import create_options
from clusterkit.cli.run.settings import run_settings
from clusterkit.discovery.dns import Dns
from clusterkit.testing.sim import simulate

from .checkouts import ROOT
from .pages import PAGES, blocks

if TYPE_CHECKING:
    from pathlib import Path

    from .pages import Block

FOUND = [b for page in PAGES for b in blocks(page)]
# `test_tutorial.py` starts the nodes of the files that a reader saves.
FILES = [b for b in FOUND if b.language == "toml" and not b.saved_as]
UNITS = [b for b in FOUND if b.language == "ini" and "ExecStart=" in b.text]
PODS = [b for b in FOUND if b.language == "yaml" and "CLUSTERKIT_" in b.text]
POD = {
    "metadata.name": "nodes-0",
    "status.podIP": "10.0.0.1",
    "cookie": "a cookie for other machines",
    "operator": "m" * 32,
    "store": "shop.db",
    "shop:Order": f"{__name__}:Cart",
}
"""What Kubernetes puts in the place of a reference, and the class of these tests."""


class Cart(DurableEntity[int], kind="cart"):
    @call
    def add(self, price: int) -> int:
        self.state += price
        return self.state


@pytest.fixture(autouse=True)
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The machine of the pages: an application, a cookie, and no name server."""
    (tmp_path / "app").mkdir()
    shutil.copy(ROOT / "docs/examples/counter.py", tmp_path / "app")
    (tmp_path / "cookie").write_text("a cookie for other machines")
    (tmp_path / "cookie").chmod(0o600)
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)

    async def find_nothing(source: Dns, found: object, node: object) -> None:
        await trio.sleep_forever()

    monkeypatch.setattr(Dns, "run", find_nothing)
    return tmp_path


def start(words: list[str], environ: dict[str, str]) -> None:
    """Start the node that `cluster-cli run` would start; look for its actor."""
    settings = run_settings(parse(words).values, pytest.fail, environ)
    options = create_options(settings, None, Output())

    async def main(sim):
        async with create_cluster(platform=sim.platform("one"), **options) as node:
            if settings["entities"]:
                assert await node.entity(Cart, "ann").call(Cart.add, 2) == 2
            else:
                assert await node.call("counter", "add", 2) == 2
            assert node.gossip.name == settings["ring"]

    simulate(main)


def test_pages_show_configurations() -> None:
    assert FILES
    assert UNITS
    assert PODS


@pytest.mark.parametrize("block", FILES, ids=str)
def test_a_file_of_settings_on_a_page_starts_a_node(block: Block, machine) -> None:
    (machine / "node.toml").write_text(block.text)
    start(["run", "one", "--config", "node.toml"], {})


@pytest.mark.parametrize("block", UNITS, ids=str)
def test_a_unit_on_a_page_starts_a_node(block: Block, machine) -> None:
    text = block.text.replace("%l", "one")
    (line,) = re.findall(r"^ExecStart=(.*)$", text.replace("\\\n", " "), re.MULTILINE)
    line = line.replace("/etc/shop", str(machine))
    line = re.sub(r"postgresql://\S+", "shop.db", line)
    line = line.replace("--entity shop:Router --actor quotes=shop:Quotes", "")
    line = line.replace("shop:Order", f"{__name__}:Cart")
    words, environ = shlex.split(line.replace("/var/lib/shop", str(machine)))[1:], {}
    if words[:2] == ["manage.py", "clusterkit"]:  # add what the app for Django adds
        words = [*words[2:], "one", "--store=shop.db", f"--entity={__name__}:Cart"]
        environ = {"CLUSTERKIT_COOKIE": "an invented cookie"}
    start(words, environ)


@pytest.mark.parametrize("block", PODS, ids=str)
def test_variables_of_a_pod_on_a_page_start_a_node(block: Block) -> None:
    environ = {}
    for name, value in re.findall(
        r"\{name: (CLUSTERKIT_\w+), (?:value: |valueFrom: .*(?:fieldPath|key): )"
        r'"?([^"}]+)',
        block.text,
    ):
        known = POD.get(value, value)
        environ[name] = re.sub(r"\$\((\w+)\)", lambda m: environ[m[1]], known)
    start(["run"], environ)
