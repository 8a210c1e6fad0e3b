"""No command and no page shows a password, or a value if `show_values` is off."""

import json
from contextlib import suppress
from dataclasses import dataclass, fields

import pytest

from clusterkit import Config, DurableEntity, GenServer, call, events, task, web
from clusterkit.cli.parsing.command_table import GROUPS
from clusterkit.errors import ClusterError, Rejected
from clusterkit.node.commands.specs.table import COMMANDS
from clusterkit.node.overview.event_log import QUOTES_ERROR
from tests.fronts.web.dashboard.clusters import OPERATOR, SECRET
from tests.fronts.web.dashboard.pages import client_of
from tests.operation.cli.listings import eventually

VALUE, PASSWORD = "ann-smith", "sesame"
TEXT = f"{VALUE} me:{PASSWORD}@db:5432"

WITH_VALUES = [
    *("show worker", "show order/a", "entity show order/a", "tasks", "jobs"),
    *("actors", "tree", "state", "posts", "posts drop --all", "services"),
]
WITHOUT_VALUES = [
    *("entity list order", "entity rewrite order", "entities", "entities order"),
    *(
        "reminders",
        "limits",
        "locks",
        "members",
        "nodes",
        "why foo",
        "links",
        "ping",
        "cookies",
    ),
    *("channels", "masters", "pause worker", "resume worker", "start worker"),
]
LIVE = ["top", "trace", "watch"]
NOT_RUN = f"call cast bench reload stop restart {GROUPS['Changing the ring']} {GROUPS['Reading the ring']}"
"""The answer of `call` is the handler's. The others read nothing of the application."""


@dataclass
class Source:
    url: str


async def fail(_: object = None) -> None:
    raise ValueError(TEXT)


class Worker(GenServer):
    def __init__(self):
        self.text = TEXT

    @call
    async def crash(self, *_):
        await fail()


class Order(DurableEntity[str], kind="order"):
    @call
    async def place(self):
        self.state = TEXT
        await self.checkout.start()

    @call
    def refuse(self, text: str):
        raise Rejected(text)

    @task(durable=True, grace=0.05)
    async def checkout(self, run):
        await run.step("charge", fail)


@pytest.fixture
async def foo(start_node, sqlite_url, show_values):
    config = Config(drain_timeout=0.2, show_values=show_values)
    options = {"actors": {"worker": Worker}, "entities": [Order], "config": config}
    async with start_node("foo", store=sqlite_url, **options) as node:
        yield node


def test_no_command_or_event_is_forgotten():
    walked = {line.split()[0] for line in WITH_VALUES + WITHOUT_VALUES + LIVE}
    assert walked | {*NOT_RUN.split()} == {*COMMANDS}
    for cls in (getattr(events, name) for name in events.__all__):
        if isinstance(cls, type) and issubclass(cls, events.Event):
            for field in fields(cls):
                assert field.name != "error" or cls in QUOTES_ERROR
                assert field.type != "Any" or field.name in ("value", "info")


@pytest.mark.parametrize("show_values", [False, True])
async def test_all_commands_and_pages(foo, at_foo, client, show_values):
    def ask(name, **values):
        return client.call(name, values, 30)

    await ask("watch", timeout=0.0)
    run = (await ask("trace", target="worker"))["run"]
    with suppress(ClusterError):
        await foo.call("worker", "crash", TEXT, Source(f"redis://me:{PASSWORD * 9}@db"))
    shown = {"trace": json.dumps(await ask("trace", target="worker", run=run))}
    with suppress(ClusterError):
        await foo.once("mail", fail, attempts=1).wait()
    foo.state.set("source", {"urls": [TEXT]})
    foo.services.advertise("source", {"urls": [TEXT]})
    await foo.entity(Order, "a").call(Order.place)
    await foo.entity(Order, "a").post(Order.refuse, TEXT)
    await eventually(lambda: at_foo("tasks"), lambda ran: "ValueError" in ran.out)
    await eventually(lambda: at_foo("posts"), lambda ran: "Rejected" in ran.out)
    awaited = {"actor_restarted", "post_set_aside", "state_updated"}
    while awaited - shown.keys():
        [event] = await ask("watch", timeout=10.0)
        if event["event"] in awaited:
            shown[event["event"]] = json.dumps(event)
    shown["top"] = json.dumps(await ask("top", timeout=20.0))
    browser = client_of(web.app(foo, operator_secret=SECRET))
    for page in ("/ui", "/ui?entities=order", "/ui?entities=order&key=a"):
        shown[page] = (await browser.get(page, headers=OPERATOR)).text
    expected = {*shown, *WITH_VALUES} if show_values else set()
    for line in WITH_VALUES + WITHOUT_VALUES:
        runs = [await at_foo(*line.split(), terminal=t) for t in (False, True)]
        assert runs[0].status == 0 or "show_values" in runs[0].err, runs
        shown[line] = str(runs)
    assert [place for place, text in shown.items() if PASSWORD in text] == []
    assert {place for place, text in shown.items() if VALUE in text} == expected
