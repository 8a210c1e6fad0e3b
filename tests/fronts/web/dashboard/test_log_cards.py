"""The logs on the page of an entity."""

from clusterkit.testing import simulated
from clusterkit.web.dashboard.renderer import compiled_templates
from tests.fronts.web.dashboard.clusters import MARKUP
from tests.fronts.web.dashboard.pages import Page
from tests.operation.cli.chats import Chat


@simulated(seeds=[0])
async def test_only_operators_see_the_last_entries(sim):
    compiled_templates()
    host = await sim.start("host", store="app.db", entities=[Chat])
    await host.entity(Chat, "ann").call(Chat.say, *["private"] * 1200, MARKUP)
    page = Page(host)
    cards = await page.cards(entities="chat", key="ann")
    assert cards["log_history"].startswith("Log history 1,201 entries 1197")
    assert cards["log_history"].count('{"text": "private", "token": "**********"}') == 4
    assert "<img src=x" in cards["log_history"]  # as text; `Page` refuses markup
    assert cards["log_visits"] == "Log visits 0 entries"
    assert "private" not in await page.html({}, entities="chat", key="ann")
