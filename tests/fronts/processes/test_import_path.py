"""A new Python finds the modules that its parent finds."""

import os
import subprocess
import sys

import pytest

from clusterkit.cli.demo.tour import NodeProcess, free_ports
from tests.waiting import eventually

MAIN = """
import sys
import rates
from clusterkit import blocking

if __name__ == "__main__":
    {}
    print(rates.tax(), blocking.in_process(rates.tax))
"""
RATES = "def tax():\n    return {}\n"
WRONG = "raise SystemExit('this is the module of the current folder')\n"


def output_of(folder, *words):
    done = subprocess.run(
        [sys.executable, *words],
        cwd=folder,
        env=os.environ | {"CLUSTERKIT_COOKIE": "a", "HOME": str(folder)},
        capture_output=True,
        text=True,
        check=False,
    )
    return done.stdout, done.stderr


def billing(folder, first="pass"):
    folder.mkdir()
    (folder / "main.py").write_text(MAIN.format(first))
    (folder / "rates.py").write_text(RATES.format(19))
    return folder


def test_a_child_does_not_look_in_the_current_folder(tmp_path):
    billing(tmp_path / "billing")
    (tmp_path / "rates.py").write_text(RATES.format(0))
    assert output_of(tmp_path, "billing/main.py") == ("19 19\n", "")


@pytest.mark.parametrize("name", ["billing", "at 12:00"])
def test_a_child_looks_there_if_its_parent_does(tmp_path, name):
    assert output_of(billing(tmp_path / name), "-m", "main") == ("19 19\n", "")


@pytest.mark.parametrize("executable", ["/missing/uwsgi", None])
def test_a_server_that_embeds_python_has_children(tmp_path, executable):
    folder = billing(tmp_path / "billing", f"sys.executable = {executable!r}")
    assert output_of(folder, "main.py") == ("19 19\n", "")


def test_run_looks_in_the_current_folder_first_despite_a_safe_path(tmp_path):
    (tmp_path / "colorsys.py").write_text(WRONG)
    words = "-P", "-m", "clusterkit", "run", "a", "--port=0", "--actor=a=colorsys:A"
    assert "the module of the current folder" in output_of(tmp_path, *words)[1]


async def test_a_node_of_the_demo_ignores_the_current_folder(tmp_path, monkeypatch):
    for name in "random", "sqlite3":  # one is imported at the start, the other later
        (tmp_path / f"{name}.py").write_text(WRONG)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("sys.path", [entry for entry in sys.path if entry])
    node, log = NodeProcess("foo", *free_ports(1), tmp_path, "a"), tmp_path / "foo.log"
    node.start()
    try:
        await eventually(lambda: "ready " in log.read_text() or node.process.poll())
        assert "ready foo@" in log.read_text()
    finally:
        node.kill()
