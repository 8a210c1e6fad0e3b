"""The machine's Chromium, headless, and confined to loopback."""

import shutil
from contextlib import closing, contextmanager

from playwright.sync_api import expect, sync_playwright

PROGRAM = shutil.which("chromium") or shutil.which("chromium-browser")
FLAGS = [
    *("--disable-gpu", "--disable-quic", "--no-first-run", "--no-proxy-server"),
    *("--disable-background-networking", "--disable-component-update"),
    "--disable-sync",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
]


@contextmanager
def chromium():
    """Yield a browser. Playwright runs an asyncio loop until the block ends."""
    assert PROGRAM, "chromium is not on PATH; on Debian: apt-get install chromium"
    expect.set_options(timeout=50_000)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=PROGRAM, args=FLAGS)
        with closing(browser):
            yield browser
