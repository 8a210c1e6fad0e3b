"""What the tests do on a page in a real browser."""

from tests.fronts.web.dashboard.clusters import SECRET


def unlock(page, secret=SECRET):
    page.locator("#unlock").press("Enter")
    page.keyboard.insert_text(secret)
    page.keyboard.press("Enter")


def fits(page, width):
    page.set_viewport_size({"width": width, "height": 700})
    return page.evaluate("document.documentElement.scrollWidth") <= width
