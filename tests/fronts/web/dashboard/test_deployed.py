"""The dashboard as it is deployed: in FastAPI under uvicorn, on PostgreSQL, behind nginx."""

import pytest
from playwright.sync_api import expect

from tests.fronts.web.dashboard.browsing import unlock
from tests.fronts.web.dashboard.clusters import MARKUP, SECRET, in_thread, serving
from tests.fronts.web.dashboard.shop import ODD_KEY, real_shop
from tests.fronts.web.nginx import nginx
from tests.fronts.web.servers import Processes
from tests.integration.nodes import COOKIE


@pytest.fixture
def site(tmp_path, postgres_url):
    """The process of the site, and its URL behind nginx."""
    variables = {"STORE": postgres_url, "SECRET": SECRET, "CLUSTERKIT_COOKIE": COOKIE}
    with Processes(tmp_path, **variables) as run:
        listener, upstream = run.listener()
        worker = run.worker(listener, "tests.fronts.web.dashboard.mounted_site")
        listener.close()
        with nginx(tmp_path, upstream, "/shop/") as url:
            yield worker, url


def expect_pictures(page, status):
    """Wait until the page has got two more pictures."""
    summary = page.locator("#summary")
    for _ in range(2):
        shown = summary.get_attribute("data-number")
        expect(summary).not_to_have_attribute("data-number", shown)
    expect(page.locator("#status")).to_have_text(status)


def test_an_operator_repairs_a_saga_in_a_mounted_dashboard(page, site):
    _, url = site
    assert page.request.post(f"{url}orders/17/teapot").ok
    page.goto(f"{url}cluster")
    expect(page).to_have_url(f"{url}cluster/ui")
    expect(page.locator("#status")).to_have_text("Locked")
    unlock(page)
    page.locator("#tasks tr", has_text="retrying").locator("[href*='task=']").click()
    timeline = page.locator("#timeline")
    expect(page.locator("#now")).to_contain_text("1 failed try")
    expect(timeline.locator(".fields")).to_contain_text("teapot")
    for action, result in ("retry", "2 failed tries"), ("cancel", "An ended task"):
        timeline.locator(f"[data-action={action}]").click()
        page.click("#yes")
        expect(timeline).to_contain_text(result)
        page.keyboard.press("Escape")

    page.locator("a[href='?entities=orders']").first.click()
    page.locator("#keys").get_by_role("link", name="17", exact=True).click()
    expect(page.locator("#state")).to_contain_text("teapot")
    expect(page.locator(".note.bad")).to_have_count(0)


def test_a_mounted_stream_passes_nginx_and_the_page_notices_a_bad_gateway(page, site):
    worker, url = site
    page.goto(f"{url}public/")
    expect_pictures(page, "Live")
    with page.expect_request("**/ui/events"):  # a mounted stream ends within seconds
        pass
    expect_pictures(page, "Live")

    worker.terminate()
    worker.wait(60)
    expect(page.locator("#status")).to_have_text("Stale")


def test_the_stream_of_a_port_of_its_own_passes_nginx(page, replay, tmp_path):
    with (
        in_thread(serving(replay.app)) as (upstream, call),
        nginx(tmp_path, f"{upstream}/", "/cluster/") as url,
    ):
        page.goto(url)
        expect(page.locator("#status")).to_have_text("Live")
        call(replay.advance)
        number = str(replay.current.number)
        expect(page.locator("#summary")).to_have_attribute("data-number", number)
        expect(page.locator("#status")).to_have_text("Live")
        assert replay.dashboard.streams.open == 1


def test_the_page_of_a_kind_reads_postgres(page, postgres_url):
    with in_thread(real_shop(postgres_url)) as (url, _):
        page.goto(f"{url}/ui?entities=orders")
        unlock(page)
        page.click("#posts a")
        expect(page.locator("#state")).to_contain_text("private note")
        page.click("#keys [rel=next]")
        expect(page.locator("#keys [aria-current]")).to_contain_text("stuck")

        page.fill("#prefix", "a/")
        expect(page.locator("#keys tbody tr")).to_have_count(1)
        page.click("#keys tbody a")
        expect(page.locator("#entity")).to_have_attribute("data-key", ODD_KEY)
        expect(page.locator("#state")).to_contain_text(MARKUP)

        page.fill("#prefix", "bro")
        page.get_by_role("link", name="broken", exact=True).click()
        expect(page.locator("#state")).to_contain_text("It cannot be loaded")
