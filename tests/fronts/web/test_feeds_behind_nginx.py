"""The examples' feeds in Chromium, behind a real nginx."""

from playwright.sync_api import expect

from tests.docs.checkouts import ROOT
from tests.docs.pages import blocks
from tests.integration.nodes import COOKIE

from .nginx import nginx, reserved
from .servers import Processes


def test_the_chat_streams_and_outlasts_a_bad_gateway(tmp_path, tab):
    with Processes(tmp_path) as run:
        listener, upstream = run.listener()
        worker = run.worker(listener)
        with nginx(tmp_path, upstream, "/talk/") as url:
            page = tab(url)
            page.get_by_label("Message").fill("Hello")
            page.keyboard.press("Enter")
            expect(page.locator(".draft")).to_contain_text("You wrote")

            port = listener.getsockname()[1]
            with page.expect_response("**/events") as refusal:
                listener.close()
                worker.kill()
                worker.wait(60)
                listener = run.enter_context(reserved(port))
            assert refusal.value.status == 502
            expect(page.locator("#status")).to_have_text("Reconnecting")

            listener.listen()
            run.worker(listener)
            expect(page.locator("#status")).to_have_text("Live")
            expect(page.locator(".model")).to_contain_text("while I talk")
            assert page.locator(".model").inner_text().count("You wrote") == 1


def test_a_websocket_passes_with_the_directives_of_the_manual(tmp_path, tab):
    manual = ROOT / "docs/how-to/feeds.md"
    [directives] = [block.text for block in blocks(manual) if block.language == "nginx"]
    with Processes(tmp_path, CLUSTERKIT_COOKIE=COOKIE) as run:
        listener, upstream = run.listener()
        run.worker(listener, "poll")
        with nginx(tmp_path, upstream, directives=directives) as url:
            page = tab(url)
            page.get_by_label("Choice").fill("soup")
            page.keyboard.press("Enter")
            expect(page.locator("#votes li")).to_have_text(["soup: 1"])
