"""The explanation pages agree with the code: defaults, files, packages, shares.

Only the wire protocol is held to constants. Elsewhere they are tuning, and may change.
"""

from __future__ import annotations

import importlib
import pkgutil
import re

import pytest

import clusterkit
from clusterkit.core import HashRing, hash_ring
from clusterkit.node.commands.ring_shares import shares

from . import reference_pages as pages

DOCS = pages.FOLDER.parent
ARCHITECTURE = DOCS / "internals" / "architecture.md"
EXPLANATION = [ARCHITECTURE, *sorted((DOCS / "explanation").glob("*.md"))]
WIRE = DOCS / "internals" / "wire-protocol.md"
TOLD = [*EXPLANATION, WIRE]
LINKED = [*TOLD, *(DOCS / "reference" / file for file in pages.PAGES)]


UNITS = ("", "s", "bytes", "share", "rate")


def known_values():
    """Every default and numeric constant, by name, in all ways to write its value."""
    known = {name: {value} for name, value in pages.defaults().items()}
    for found in pkgutil.walk_packages(clusterkit.__path__, "clusterkit."):
        # The modules of the Django app need a project's settings.
        if found.name.endswith("__main__") or ".django." in found.name:
            continue
        for name, value in vars(importlib.import_module(found.name)).items():
            if name.isupper() and name[0] != "_" and type(value) in {int, float}:
                written = {pages.quantity(value, unit) for unit in UNITS}
                known.setdefault(name, set()).update(written)
    return known


KNOWN = known_values()


def claims(page):
    """The defaults a page tells, written `name` (value)."""
    text = " ".join(page.read_text().split())
    found = re.findall(r"`(\w+)` \(([^)]+)\)", text)
    told = [(name, value) for name, value in found if name in KNOWN]
    return [claim for claim in told if page == WIRE or not claim[0].isupper()]


@pytest.mark.parametrize("page", TOLD, ids=lambda page: page.stem)
def test_every_default_a_page_tells_is_the_code_s(page):
    wrong = [claim for claim in claims(page) if claim[1] not in KNOWN[claim[0]]]
    assert wrong == []


def test_the_defaults_in_the_pages_are_found():
    assert claims(WIRE)
    assert any(map(claims, EXPLANATION))


@pytest.mark.parametrize("page", EXPLANATION, ids=lambda page: page.stem)
def test_every_file_a_page_names_exists(page):
    named = re.findall(r"`((?:\w+/)+\w+\.py)`", page.read_text())
    root = DOCS.parent
    there = [
        (root / name).exists() or (root / "clusterkit" / name).exists()
        for name in named
    ]
    assert all(there), dict(zip(named, there, strict=True))


@pytest.mark.parametrize("page", LINKED, ids=lambda page: page.stem)
def test_every_page_linked_to_exists(page):
    links = re.findall(r"\]\(([^)#]+\.md)", page.read_text())
    assert [link for link in links if not (page.parent / link).exists()] == []


def drawn():
    """The packages in the picture of the floors, as paths below `clusterkit`."""
    page = ARCHITECTURE.read_text().partition("\n## Layers\n")[2]
    path, found = [], set()
    for indent, name in re.findall(r"\n( +)(\w+)/ ", page.split("```")[1]):
        path[len(indent) // 2 - 1 :] = [name]
        found.add("/".join(path))
    return found


def test_the_paths_of_the_architecture_name_files_that_exist():
    page = ARCHITECTURE.read_text()
    named = re.findall(r"`(?:clusterkit/|(?=\w+/))([\w/]+\.py)`", page)
    assert len(named) > 30
    assert [n for n in named if not (DOCS.parent / "clusterkit" / n).exists()] == []


def test_the_picture_of_the_floors_has_every_package():
    home = DOCS.parent / "clusterkit"
    packages = {str(p.parent.relative_to(home)) for p in home.rglob("*/__init__.py")}
    assert drawn() == packages - {"."}


def test_the_shares_of_a_ring_are_as_told():
    text = hash_ring.__doc__
    table = re.findall(r"^\| (\d+) \| ([\d.]+) % \| ([\d.]+) % \|$", text, re.MULTILINE)
    assert len(table) == 4
    for weight, fullest, emptiest in table:
        nodes = [f"node-{n}@h:1" for n in range(100)]
        share = shares(HashRing.of(nodes, rfactor=int(weight))).values()
        told = (f"{max(share):.2%}", f"{min(share):.2%}")
        assert told == (f"{fullest}%", f"{emptiest}%")
