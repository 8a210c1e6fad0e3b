"""Make docs/picture.png from the demo: python -m tests.fronts.web.dashboard.picture"""

from pathlib import Path

from playwright.sync_api import expect

from tests.fronts.web.dashboard.chromium import chromium
from tests.fronts.web.dashboard.clusters import demo

if __name__ == "__main__":
    with chromium() as browser, demo() as (url, _):
        page = browser.new_page(viewport={"width": 1360, "height": 1200})
        page.goto(url)
        expect(page.locator("#summary")).to_contain_text("1 dead")
        expect(page.locator("#events")).to_contain_text("member_down")
        last = page.locator("#events").bounding_box()
        clip = {
            "x": 0,
            "y": 0,
            "width": 1360,
            "height": last["y"] + last["height"] + 10,
        }
        page.screenshot(path=Path(__file__).parents[4] / "docs/picture.png", clip=clip)
