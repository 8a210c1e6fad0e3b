"""How to install clusterkit: never by its name alone.

On the package index the name belongs to another project, so `pip install clusterkit`
would run a stranger's code.
"""

from __future__ import annotations

import re
import sys

import pytest

from clusterkit.errors import ConfigError, not_installed
from clusterkit.web.server import require_web

from .checkouts import ROOT
from .pages import PAGES, name_of

BY_NAME = re.compile(r"install (?:-\S+ )*[\"'`]?clusterkit(?!\S*\.whl)(?!\S* @ )")


def test_nothing_says_to_install_clusterkit_by_its_name() -> None:
    files = [*PAGES, *(ROOT / "clusterkit").rglob("*.py")]
    assert [name_of(f) for f in files if BY_NAME.search(f.read_text("utf-8"))] == []


@pytest.mark.parametrize(
    ("line", "wrong"),
    [
        ('pip install "clusterkit[web]"', True),
        ("pip install -U clusterkit", True),
        ('pip install "path/to/clusterkit[web]"', False),
        ("pip install clusterkit-0.3.0-py3-none-any.whl", False),
        ('pip install "clusterkit[web] @ git+https://example.org/x"', False),
    ],
)
def test_an_installation_by_name_is_recognised(line: str, *, wrong: bool) -> None:
    assert bool(BY_NAME.search(line)) == wrong


def test_a_missing_package_is_named_with_the_interpreter_that_needs_it() -> None:
    text = str(not_installed("HTTP", "starlette", "hypercorn"))
    assert text == (
        f"HTTP needs starlette and hypercorn, which {sys.executable} does not have: "
        f"{sys.executable} -m pip install starlette hypercorn"
    )


@pytest.mark.parametrize("missing", ["hypercorn", "hypercorn jinja2"])
def test_one_installation_brings_the_server_and_its_dashboard(monkeypatch, missing):
    for name in missing.split():
        monkeypatch.setitem(sys.modules, name, None)
    with pytest.raises(ConfigError, match=f"pip install {missing}$"):
        require_web()
