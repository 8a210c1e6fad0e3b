"""An operator finds keys by an index, on a node that has neither the class nor the store."""

import json
from contextlib import asynccontextmanager

from playwright.sync_api import expect

from clusterkit import web
from tests.fronts.web.dashboard.browsing import fits, unlock
from tests.fronts.web.dashboard.clusters import MARKUP, SECRET, in_thread, serving
from tests.integration.nodes import PATIENT, running
from tests.operation.cli.parcels import Parcel, put


@asynccontextmanager
async def parcels(store):
    async with (
        running("a", entities=[Parcel], store=store, config=PATIENT) as host,
        running("b", seeds=[host.address]) as front,
        serving(web.app(front, operator_secret=SECRET)) as url,
    ):
        for n in range(25):
            await put(host, f"private-{n:02}", status="stuck" if n > 1 else "open")
        yield url


def test_an_operator_types_a_query_and_turns_its_pages(page, tmp_path):
    with in_thread(parcels(tmp_path / "app.db")) as (url, _):
        page.goto(f"{url}/ui?entities=parcel&where=status%3Dopen")
        card, rows = page.locator("#keys"), page.locator("#keys tbody tr")
        expect(card).to_contain_text("Only operators")
        assert "private" not in page.content()
        unlock(page)
        expect(rows).to_have_count(2)
        expect(page.locator("option[value='status=stuck']")).to_have_count(1)

        for query, text in {
            "state=stuck": "no index for state; search by status",
            "pin=1234": "secret field",
            f"user={json.dumps(MARKUP)}": 'No keys with user = "',
            'status = "stuck"': "private-21",
        }.items():
            page.fill("#where", query)
            expect(card).to_contain_text(text)
            expect(page.locator("#where")).to_be_focused()
            assert page.locator(".injected").count() == 0
        page.click("#keys [rel=next]")
        page.click("#keys >> text=private-24")
        expect(page.locator("#state")).to_contain_text("stuck")
        expect(rows).to_have_count(3)
        assert page.input_value("#where") == 'status = "stuck"'
        assert fits(page, 400)
        page.fill("#where", "")
        expect(rows.first).to_contain_text("private-00")


def test_a_query_closes_the_entity_of_an_earlier_search(page, tmp_path):
    with in_thread(parcels(tmp_path / "app.db")) as (url, _):
        page.goto(f"{url}/ui?entities=parcel&where=status%3Dopen")
        page.fill("#prefix", "private-07")  # a visitor has no field for the query
        expect(page.locator("#entity")).to_contain_text("private-07")
        unlock(page)
        expect(page.locator("#state")).to_contain_text("stuck")
        page.fill("#where", "status=open")
        expect(page.locator("#keys tbody tr")).to_have_count(2)
        expect(page.locator("#entity")).to_have_count(0)
