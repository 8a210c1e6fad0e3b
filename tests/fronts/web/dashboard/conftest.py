"""A simulated cluster of three nodes, and a browser, for the tests of the dashboard."""

import os
from contextlib import closing

import pytest

from tests.fronts.web.dashboard.clusters import Replay, simulated_scene


@pytest.fixture(scope="session")
def scene():
    return simulated_scene(3)


@pytest.fixture
def replay(scene):
    return Replay(*scene)


@pytest.fixture(scope="module")  # not longer: its asyncio loop would meet other tests
def browser():
    from .chromium import PROGRAM, chromium  # only these tests need Playwright

    if PROGRAM is None and not os.environ.get("CI"):
        pytest.skip("needs Chromium: apt-get install chromium")
    with chromium() as browser:
        yield browser


@pytest.fixture
def page(browser):
    """A page on which no script fails and nothing violates the security policy."""
    errors, lines = [], []
    with closing(browser.new_context()) as context:
        context.set_default_timeout(100_000)
        page = context.new_page()
        page.on("pageerror", lambda error: errors.append(error))
        page.on("console", lambda message: lines.append(message.text))
        yield page
    assert errors + [line for line in lines if "Content Security" in line] == []
