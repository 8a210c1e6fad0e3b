"""The steps on the page of an entity."""

import trio

from clusterkit.testing import simulated
from clusterkit.web.dashboard.renderer import compiled_templates
from tests.durable.tasks.saga_parts import buggy
from tests.fronts.web.dashboard.clusters import MARKUP
from tests.fronts.web.dashboard.pages import Page
from tests.operation.cli.orders import OUTAGE, Order


@simulated(seeds=[0])
async def test_a_stuck_task_has_its_error_file_and_line(sim):
    compiled_templates()
    await (saga := buggy("task")).start(sim)
    await sim.skip(1000)
    for key in ({}, {"key": "k"}):
        text = " ".join((await Page(saga.node).cards(entities="order", **key)).values())
        assert "NameError: typo, at " in text
        assert "saga_parts.py:" in text


@simulated(seeds=[0])
async def test_only_operators_see_where_a_task_is(sim):
    compiled_templates()
    OUTAGE[:] = [f"private {MARKUP}"]
    host = await sim.start("host", store="app.db", entities=[Order])
    for key in ("bad", "good"):
        await host.entity(Order, key).call(Order.place, MARKUP)
    await trio.sleep(5)
    page = Page(host)

    async def card(key):
        cards = await page.cards(entities="order", key=key)  # `Page` refuses markup
        return next(text for name, text in cards.items() if name.startswith("steps"))

    bad, good = await card("bad"), await card("good")
    assert f"step charge retrying ConnectionError: private {MARKUP}" in bad
    assert "failed tries · next try" in bad
    assert f"until {MARKUP} waiting" in good
    assert "times out" in good
    assert "step reserve done" in good
    assert "receipt" not in good
    assert "private" not in await page.html({}, entities="order", key="bad")
