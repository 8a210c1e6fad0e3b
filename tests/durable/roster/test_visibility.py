"""An operator sees a waiting host in the metrics, in `top`, in `entities` and on the dashboard."""

import pytest
import trio

from clusterkit import Config
from clusterkit.cli.output.render import CommandResult, render
from clusterkit.durable.roster.roster import Roster
from clusterkit.metrics import Metrics
from clusterkit.node.commands.entities import list_entities
from clusterkit.node.commands.specs.command import View
from clusterkit.store.state.host_rows import HostWait
from clusterkit.testing import simulated
from clusterkit.web.dashboard.renderer import compiled_templates
from tests.durable.roster.apps import Idler
from tests.durable.roster.displays import gauge, notice
from tests.fronts.web.dashboard.clusters import MARKUP
from tests.fronts.web.dashboard.pages import top
from tests.operation.metrics.samples import total

once = simulated(seeds=[0])

REFUSED = "a refused the cookie; both ends need the same one"


@pytest.fixture(autouse=True)
def _templates():
    compiled_templates()  # a thread would compile them, while virtual time runs on


HOST = {"entities": [Idler], "store": "app.db"}


async def healthy(sim, **options):
    """Start the hosts a and b; return a member that hosts nothing."""
    a = await sim.start("a", **HOST | options)
    await sim.start("b", **HOST | options)
    front = await sim.start("front", seeds=[a.address])
    await trio.sleep(5)
    return front


async def listed(node, kind=None):
    members = [member.id for member in node.ring.nodes()]
    return (await list_entities(node._runtime, members, kind, 10, 5))["waits"]


async def shown(node):
    """Return whether `entities`, `top` and the dashboard show a wait."""
    is_in_top = "waits" in await top(node)
    return [bool(await listed(node)), is_in_top, bool(await notice(node))]


@once
async def test_a_host_with_a_wrong_cookie_is_seen_from_both_sides(sim):
    front = await healthy(sim, middleware=[metrics := Metrics()])
    assert total(metrics, "host_waits", node="a") == 0
    c = await sim.start("c", cookie="a wrong one", middleware=[metrics], **HOST)
    await trio.sleep(10)
    assert gauge(metrics) == [("c", "a", "cookie"), ("c", "b", "cookie")]
    for node in (front, sim.nodes["a"], c):
        first, second = await listed(node, "export")
        assert first == {
            "host": "c@c:7022",
            "peer": "a@a:7022",
            "kinds": ["export"],
            "cause": "cookie",
            "reason": REFUSED,
        }
        assert second["peer"] == "b@b:7022"
        lines = [line for line in (await top(node)).splitlines() if "waits" in line]
        assert lines == [f"c@c:7022 waits for a@a:7022 (cookie): {REFUSED}"]
        assert await notice(node) == (
            "A host waits c@c:7022 waits for a@a:7022, and resumes no tasks of export. "
            f"Cause: cookie ({REFUSED})"
        )
    assert REFUSED in await notice(front, entities="export")
    assert await notice(front, headers={}) == (
        "A host waits unlock for details c waits for a, and resumes no tasks of export. "
        "Cause: cookie"
    )


@pytest.mark.parametrize("end", ["joins", "stops", "dies"])
@once
async def test_the_notice_goes_with_the_wait(sim, end):
    front = await healthy(sim)
    sim.partition({"a", "b", "front"}, {"c"})
    await sim.start("c", middleware=[metrics := Metrics()], **HOST)
    await trio.sleep(20)
    assert gauge(metrics) == [("c", "a", "nodedown"), ("c", "b", "nodedown")]
    assert await shown(front) == [True] * 3
    if end == "joins":
        sim.network.heal()
    else:
        await (sim.stop("c") if end == "stops" else sim.crash("c", silent=True))
    await trio.sleep(10)
    assert await shown(front) == [False] * 3
    assert gauge(metrics) == []


@once
async def test_without_values_only_the_cause_is_shown(sim):
    config = Config(show_values=False)
    front = await healthy(sim, config=config)
    c = await sim.start("c", cookie="a wrong one", config=config, **HOST)
    await trio.sleep(10)
    for node in (front, c):
        for text in (str(await listed(node)), await top(node), await notice(node)):
            assert "cookie" in text
            assert "refused" not in text


@once
async def test_texts_of_other_hosts_stay_text_and_few_are_shown(sim, monkeypatch):
    odd = f"{MARKUP}\x1b[2J\n\u202e"
    reason = f"{odd} postgresql://app:hunter2@db/app {'long ' * 1000}"
    waits = [HostWait(f"h{n}{odd}", odd, [odd], odd, reason) for n in range(100)]
    monkeypatch.setattr(Roster, "waits_of_others", lambda _: waits)
    front = await healthy(sim)
    in_top, on_page = await top(front), await notice(front)
    assert (in_top.count("waits for"), on_page.count("waits for")) == (3, 5)
    assert "hosts wait in all → entities" in in_top
    assert "cluster-cli entities lists all" in on_page
    data = await list_entities(front._runtime, ["a", "b"], None, 10, 5)
    in_list = render(View.ENTITIES, CommandResult(data=data))
    assert len(in_list.split("\n\n")[1].splitlines()) == 100
    for text in (in_top, on_page, in_list):
        assert MARKUP in text
        assert [bad for bad in ("\x1b", "\u202e", "hunter2") if bad in text] == []
    assert await listed(front, "export") == []


@once
async def test_a_host_that_cannot_write_waits_for_the_store(sim, monkeypatch):
    wait = HostWait("a@a:7022", "", ["export"], "store", "it cannot write")
    monkeypatch.setattr(Roster, "waits", lambda _: [wait, wait])
    a = await sim.start("a", middleware=[metrics := Metrics()], **HOST)
    assert gauge(metrics) == [("a", "", "store")]
    assert "a@a:7022 waits for the store (store): it cannot write" in await top(a)
    assert "a@a:7022 waits for the store" in await notice(a)
