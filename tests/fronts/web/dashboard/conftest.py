"""A simulated cluster of three nodes, and a browser's page, for the tests of the dashboard."""

from contextlib import closing

import pytest

from tests.fronts.web.dashboard.clusters import Replay, simulated_scene


@pytest.fixture(scope="session")
def scene():
    return simulated_scene(3)


@pytest.fixture
def replay(scene):
    return Replay(*scene)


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
