"""A browser, and a short list of CAs for the clients of these tests."""

import os
from contextlib import closing
from pathlib import Path

import certifi
import pytest


@pytest.fixture(scope="session")
def one_ca(tmp_path_factory):
    """A file with the first certificate of httpx's bundle."""
    bundle = Path(certifi.where()).read_bytes()
    first, end, _ = bundle.partition(b"-----END CERTIFICATE-----")
    file = tmp_path_factory.mktemp("ca") / "ca.pem"
    file.write_bytes(first + end)
    return file


@pytest.fixture
def few_cas(one_ca, monkeypatch):
    """Each client reads the file, even for plain HTTP; all CAs cost more than most tests."""
    monkeypatch.setenv("SSL_CERT_FILE", str(one_ca))


@pytest.fixture(scope="module")  # not longer: its asyncio loop would meet other tests
def browser():
    from .dashboard.chromium import PROGRAM, chromium  # only some tests need Playwright

    if PROGRAM is None and not os.environ.get("CI"):
        pytest.skip("needs Chromium: apt-get install chromium")
    with chromium() as browser:
        yield browser


@pytest.fixture
def tab(browser):
    """Opens a URL in a tab in which no script may fail."""
    from playwright.sync_api import expect

    errors = []
    with closing(browser.new_context()) as context:

        def open_tab(url, prepare=lambda page: None):
            page = context.new_page()
            page.on("pageerror", lambda error: errors.append(error))
            prepare(page)
            page.goto(url, timeout=60_000)
            expect(page.locator("#status")).to_have_text("Live")
            return page

        yield open_tab
    assert errors == []
