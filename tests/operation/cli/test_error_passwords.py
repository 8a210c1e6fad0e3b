"""Each command and page masks a password in an error; programs and exports keep it."""

import json
import re
from contextlib import suppress
from html import unescape

import pytest

from clusterkit import web
from clusterkit.errors import ClusterError, Rejected, StateError
from tests.fronts.web.dashboard.clusters import OPERATOR, SECRET
from tests.fronts.web.dashboard.pages import client_of
from tests.operation.cli.failing_shop import (
    MASKED,
    PASSWORD,
    TEXT,
    Account,
    Guard,
    Ledger,
    Order,
    Worker,
    broken,
    fail,
)
from tests.operation.cli.listings import eventually

SHOP = "tests.operation.cli.failing_shop"
WITH_ERRORS = [
    *("call worker crash", "actors", "tree", "top --once", "jobs", "posts"),
    *("tasks", "tasks list --failed", "tasks groups", "tasks --of order/a"),
    *("show order/a", "show account/a"),
    *("entity show account/a", "entity rewrite account", "entity rewrite ledger"),
    f"entity check account {SHOP}:Account",
]
OTHERS = [
    *("show worker", "reminders", "reminders --failed", "reminders --of order"),
    *("entity list order", "entity show order/a", "entities", "entities order"),
    *("limits", "locks", "members", "links", "why bar", "cookies", "services"),
    *("tasks retry --of order/a", "tasks retry --of order -y", "posts retry --all"),
]


@pytest.fixture
async def foo(start_node, sqlite_url):
    """The node that the operator asks. Its member `bar` hosts the entities."""
    options = {"store": sqlite_url, "middleware": [Guard()]}
    async with (
        start_node("bar", entities=[Order, Account, Ledger], **options) as bar,
        start_node("foo", actors={"worker": Worker}, **options) as foo,
    ):
        await foo.gossip.meet(bar.address)
        try:
            yield foo
        finally:
            broken.clear()


def store_old_versions(transaction):
    old = b'{"version":1,"state":7}'
    transaction.execute("update ck_log_entry set data = :data", data=old)
    transaction.execute(
        "insert into ck_state (kind, key, version, stamp, value) "
        "values ('account', 'a', 1, 0, :data)",
        data=old,
    )


class Screens(dict):
    """All that an operator has seen, by its command or address."""

    def __init__(self, node, run):
        self._run = run
        self._browser = client_of(web.app(node, operator_secret=SECRET))

    def add(self, place, text):
        self[place] = self.get(place, "") + text

    def check(self, *with_errors):
        """Check that nothing has the password, and that these have the error; then forget."""
        assert [place for place, text in self.items() if PASSWORD in text] == []
        assert [place for place in with_errors if MASKED not in self[place]] == []
        self.clear()

    async def type(self, *lines):
        for line in lines:
            for terminal in (False, True):
                ran = await self._run(*line.split(), terminal=terminal)
                assert "usage: " not in ran.err, ran
                self.add(line, ran.out + ran.err)

    async def browse(self, *queries):
        """Open pages, and each page of entities or tasks that they link to."""
        queries = list(queries)
        for query in queries:
            page = await eventually(
                lambda query=query: self._browser.get(f"/ui{query}", headers=OPERATOR),
                lambda page: "Reading…" not in page.text,
            )
            self.add(f"/ui{query}", page.text)
            links = re.findall(r'href="(\?entities=[^"#]*)', page.text)
            queries += sorted({*map(unescape, links)} - {*queries})

    async def post(self, path, **order):
        answer = await self._browser.post(path, json=order, headers=OPERATOR)
        self.add(path, answer.text)


async def test_every_screen_masks_the_password_of_an_error(
    foo, at_foo, cli, client, tmp_path, monkeypatch
):
    monkeypatch.setenv("COLUMNS", "400")
    screens, order = Screens(foo, at_foo), foo.entity(Order, "a")
    await client.call("watch", {"timeout": 0.0}, 30)
    trace = {"target": "worker"}
    trace["run"] = (await client.call("trace", trace, 30))["run"]
    with suppress(ClusterError):
        await foo.call("worker", "crash")
    screens.add("trace", json.dumps(await client.call("trace", trace, 30)))
    while "actor_restarted" not in screens.get("watch", ""):
        events = await client.call("watch", {"timeout": 20.0}, 30)
        screens.add("watch", json.dumps(events))
    with suppress(ClusterError):
        await foo.once("mail", fail, attempts=1).wait()
    await foo.entity(Ledger, "a").call(Ledger.book)
    await foo.store.database().request(store_old_versions, "transaction")
    await order.call(Order.place)
    await order.post(Order.ship)
    for line, count in ("tasks --failed", 2), ("posts", 1):
        await eventually(
            lambda line=line: at_foo(*line.split()),
            lambda ran, count=count: ran.out.count("OSError") >= count,
        )

    # The data of an application is no error.
    assert (await at_foo("call", "worker", "report")).data == {"error": TEXT}
    assert (await at_foo("entity", "export", "order", tmp_path / "orders")).status == 0
    assert TEXT in (tmp_path / "orders").read_text()

    file = tmp_path / "accounts.jsonl"
    file.write_text('{"key": "b", "version": 1, "state": 7}')
    imports = f"entity import account {file}"
    pages = "", "?entities=", "?entities=order&key=a", "?entities=account&key=a"
    await screens.type(*WITH_ERRORS, *OTHERS, imports)
    await screens.browse(*pages)
    screens.check(*WITH_ERRORS, imports, "trace", "watch", *(f"/ui{p}" for p in pages))

    broken.add("init")
    await screens.type("restart worker")
    await screens.post("/ui/action", action="restart", node="foo", actor="worker")
    screens.check("restart worker")
    broken.clear()

    broken.add("guard")
    with pytest.raises(Rejected, match=PASSWORD):  # a program gets the whole text
        await order.call(Order.place)
    await screens.type(*WITH_ERRORS, *OTHERS)
    await screens.browse(*pages)
    await screens.post("/ui/tasks", action="retry", kind="order", key="a", id=1)
    await screens.post("/ui/limits", action="pause", name="mail", key="")

    async def cannot_save(*_):
        raise StateError(TEXT)

    monkeypatch.setattr(type(foo), "set_online_durably", cannot_save)
    await screens.post("/control", online=False)
    ran = await cli("run", "baz", "--port", 0, f"--actor=a={SHOP}:refuse_to_start")
    screens.add("run", ran.out + ran.err)
    screens.check("tasks", "/ui?entities=order&key=a", "/ui/tasks", "/control", "run")
