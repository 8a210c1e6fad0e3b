"""The race of "Find a race" is found, drawn and mended as the page says."""

from __future__ import annotations

import re
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from .checkouts import ROOT, run_python
from .pages import blocks

PAGE = ROOT / "docs" / "how-to" / "test-your-actors.md"
PICTURE = PAGE.with_name("last-seat.svg")
BLOCKS = blocks(PAGE)
PROGRAM, TEST, MENDED = [block for block in BLOCKS if block.saved_as]
(PRINTED,) = [block for block in BLOCKS if block.language == "text"]


def save(folder, *saved):
    for block in saved:
        (folder / block.saved_as).write_text(block.text)


def run_test(folder):
    words = ["-p", "no:cacheprovider", f"--rootdir={folder}"]
    path = f"{ROOT}:{folder}"
    env = {"PYTHONPATH": path, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    return run_python("-m", "pytest", *words, folder, **env).stdout


def without_numbers(text):
    """Return a text without what differs between machines and releases."""
    return re.sub(
        r"\d+", "0", re.sub(r"(/[\w.-]+)+/|\S+(?=test_tickets\.py)", "", text)
    )


def texts(picture):
    found = ET.parse(picture).iter("{http://www.w3.org/2000/svg}text")
    return {without_numbers(text.text) for text in found}


def test_race_is_found_and_drawn(tmp_path):
    save(tmp_path, PROGRAM, TEST)
    printed = run_test(tmp_path)
    for line in PRINTED.text.splitlines():
        assert without_numbers(line) in without_numbers(printed)
    picture = Path(re.search("look at it: (.*)", printed)[1])
    assert texts(picture) == texts(PICTURE), f"copy {picture} to {PICTURE}"


def test_mended_program_passes(tmp_path):
    save(tmp_path, PROGRAM, TEST, MENDED)
    assert "1 passed" in run_test(tmp_path)


@pytest.mark.parametrize("program", [PROGRAM, MENDED], ids=str)
def test_program_type_checks(program, tmp_path):
    save(tmp_path, program, TEST)
    options = ["--strict", "--follow-imports=silent", "--no-error-summary"]
    options += ["--config-file=", f"--cache-dir={ROOT / '.mypy_cache' / 'docs'}"]
    files = tmp_path.glob("*.py")
    run = run_python("-m", "mypy", *options, *files, MYPYPATH=str(tmp_path))
    assert (run.stdout, run.stderr) == ("", "")
