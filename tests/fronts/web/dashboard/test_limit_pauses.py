"""Who sees the pauses of limits, and who may change them."""

import logging
import re

import pytest
import trio

from clusterkit import Config, Limit
from clusterkit.web.dashboard.renderer import compiled_templates
from tests.durable.tasks.sagas import Saga, events, once
from tests.fronts.web.dashboard.clusters import OPERATOR
from tests.fronts.web.dashboard.pages import Page
from tests.operation.cli.busy_limit import SMTP, TENANTS, busy
from tests.operation.cli.listings import Guard


@once
async def test_a_pause_needs_the_secret_a_right_body_and_middleware(sim, caplog):
    caplog.set_level(logging.INFO, "clusterkit")
    node = await busy(sim, middleware=[guard := Guard()])
    client = Page(node).client

    async def status(headers=OPERATOR, **changes):
        body = {"action": "pause", "name": "smtp", "key": ""} | changes
        return (await client.post("/ui/limits", json=body, headers=headers)).status_code

    assert await status({}) == 401
    for wrong in {"action": "drop"}, {"key": None}, {"name": 1}, {"keys": "bolt"}:
        assert await status(**wrong) == 400
    assert await status(name="") == 409
    guard.refused = "inspect:pause_limit"
    assert await status() == 409
    assert not (await node.limit_usage(SMTP)).paused
    guard.refused = None
    assert await status() == 200
    assert (await node.limit_usage(SMTP)).paused
    assert events(caplog, "limit_paused")[0].fields["user"] == "/ui from 127.0.0.1"


@pytest.mark.parametrize(
    "hidden_by", [None, "secret", "show_values", "order/b3", "order"]
)
@once
async def test_all_see_a_pause_and_only_operators_its_key(sim, hidden_by):
    compiled_templates()
    config, guard = Config(show_values=hidden_by != "show_values"), Guard()
    node = await busy(
        sim, secret=hidden_by == "secret", config=config, middleware=[guard]
    )
    for limit in SMTP["bolt"], SMTP[TENANTS["c"]], SMTP:
        await node.pause_limit(limit)
    guard.refused, page = hidden_by, Page(node)
    await trio.sleep(6)
    assert not re.search("bolt|data-limit", await page.html({}, entities=""))
    assert (
        "smtp paused 2 keys paused"
        in (await page.cards(headers={}, entities=""))["limits"]
    )
    html = await page.html(entities="")
    assert ("bolt" in html, "hunter2" in html) == (hidden_by is None, False)


@once
async def test_a_limit_stays_on_an_operators_page_when_it_becomes_idle(sim):
    async def script(self, run):
        await run.step("send", trio.sleep, 20, limit=Limit("smtp", concurrency=1))

    compiled_templates()
    await (saga := Saga(script, is_saga=True)).start(sim)
    await trio.sleep(10)
    page = Page(saga.node)
    assert "smtp 1 of 1" in (await page.cards(entities=""))["limits"]
    await saga.end()
    await trio.sleep(120)
    assert "smtp no steps reported" in (await page.cards(entities=""))["limits"]
    assert 'aria-label="Pause the limit smtp"' in await page.html(entities="")
    assert "limits" not in await page.cards(headers={}, entities="")
    assert "Pause by name" in (await Page(saga.node).cards(entities=""))["limits"]
    await saga.node.pause_limit(Limit("smtp"))
    await trio.sleep(3)
    card = (await page.cards(entities=""))["limits"]
    assert re.findall(r"smtp \w+", card) == ["smtp paused"]
