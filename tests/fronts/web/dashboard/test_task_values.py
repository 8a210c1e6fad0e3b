"""The values and the buttons on the page of one task."""

from dataclasses import dataclass, field
from functools import partial

import pytest
import trio
from pydantic import SecretStr

from clusterkit import Config, DurableEntity, Message, call, saga
from clusterkit.inspection.sender import ask
from clusterkit.inspection.tasks import listing, values
from clusterkit.inspection.tasks.queries import TaskFilter, count_parked
from clusterkit.node.overview import tracer
from clusterkit.store.tasks.line_rows import RECORD_ID
from clusterkit.web.dashboard.renderer import compiled_templates
from tests.durable.inspection.guards import Guard
from tests.durable.tasks.sagas import events, once
from tests.fronts.web.dashboard import checkout
from tests.fronts.web.dashboard.clusters import OPERATOR
from tests.fronts.web.dashboard.pages import Page
from tests.operation.cli.listings import eventually
from tests.store.nodes import node_with


async def bought(sim, key, **options):
    """Return a page, and the choices for the timeline of a new saga."""
    compiled_templates()
    node = await sim.start("a", entities=checkout.CLASSES, store="app.db", **options)
    await checkout.buy(node, key)
    await trio.sleep(3)
    query = """select id from ck_task where kind = 'checkouts' union all
    select id from ck_task_outcome where id <> 0 and kind = 'checkouts'"""
    [(id_,)] = sim.store("app.db").execute(query)
    return Page(node), {"entities": "checkouts", "key": key, "task": str(id_)}


async def text_of(page, choices):
    text = (await page.cards(**choices))["timeline"]
    assert "sesame" not in await page.html(**choices)
    return text


@once
async def test_an_open_saga_shows_its_values_without_secrets(sim, monkeypatch):
    page, choices = await bought(sim, "large")
    text = await text_of(page, choices)
    for part in (
        "Nowstep ship RetryAfter",
        'card{"holder": "Ann", "number": "**********"}',
        "… (5,000 characters)",
        "cents1999",
        '"token": "**********"',
        "its function is local",
        "packer of XL",
        "the child has __clusterkit_secret__",
        "it has over 65,536 bytes",
    ):
        assert part in text
    assert len(text) < 3000
    monkeypatch.setattr(values, "MAX_RESULTS", 1)
    await trio.sleep(3)
    assert "R-17" not in await text_of(page, choices)
    assert "R-17" in await text_of(page, choices | {"last": "1"})


@once
async def test_a_child_and_a_waiting_run_show_their_arguments(sim):
    class Line(DurableEntity[None], kind="line"):
        @saga(public=True, queue=True)
        async def work(self, run, number: int) -> None:
            await run.child("part", self.node.entity(Line, "child"), Line.part, 3)

        @saga(public=True)
        async def part(self, run, number: int) -> None:
            await run.sleep("rest", 3600)

    node = await sim.start("a", entities=[Line], store="app.db")
    for number in (1, 2):
        await node.entity(Line, "k").post(Line.work, number)
    await trio.sleep(3)
    numbers = []
    for key, id_ in sim.store("app.db").execute(
        f"select key, {RECORD_ID} from ck_task"
    ):
        found = await ask(node._runtime, "timeline", f"line/{key}", {"id": id_})
        numbers.append(found["arguments"]["value"]["number"])
    assert sorted(numbers) == [1, 2, 3]


@dataclass
class Signup:
    token: str = field(default="sesame", repr=False)


class Member(DurableEntity[Signup], kind="member"):
    def token(self) -> str:
        return self.state.token

    @saga(public=True)
    async def join(self, run) -> None:
        await run.until("lambda", lambda: self.state.token)
        await run.until("method", self.token)
        await run.update("update", lambda: self.state.token)
        await run.sleep("rest", 3600)


@once
async def test_a_condition_or_lambda_shows_no_part_of_the_state(sim):
    node = await sim.start("a", entities=[Member], store="app.db")
    await node.entity(Member, "k").post(Member.join)
    await trio.sleep(3)
    [(id_,)] = sim.store("app.db").execute("select id from ck_task")
    found = await ask(node._runtime, "timeline", "member/k", {"id": id_})
    assert [[*step["result"]] for step in found["steps"][:3]] == [["note"]] * 3
    assert "sesame" not in repr(found)


@dataclass
class Login:
    user: str
    password: SecretStr


class Door(DurableEntity[None], kind="door"):
    @saga(public=True)
    async def open(
        self, run, user: str, word: SecretStr | None, logins: list[Login] = ()
    ) -> None:
        await run.sleep("rest", 3600)

    @call
    def knock(self, user: str, *words: SecretStr) -> None:
        pass


@pytest.mark.parametrize(
    ("word", "logins"),
    [
        ("sesame", []),
        (None, [{"user": "bob", "password": "sesame"}]),
        (None, [Login("bob", "sesame")]),
    ],
)
@once
async def test_a_secret_that_was_posted_as_plain_data_is_hidden(sim, word, logins):
    node = await sim.start("a", entities=[Door], store="app.db")
    await node.entity(Door, "k").post(Door.open, "ann", word, logins=logins)
    await trio.sleep(3)
    [(id_,)] = sim.store("app.db").execute("select id from ck_task")
    found = await ask(node._runtime, "timeline", "door/k", {"id": id_})
    assert found["arguments"]["value"]["user"] == "ann"
    assert "sesame" not in repr(found)


def test_a_trace_hides_the_arguments_only_for_a_secret_as_plain_data():
    def traced(event, *args, **kwargs):
        message = Message(
            "call", "door/k", event, args, kwargs, {}, "a", "b", type=Door
        )
        return tracer._arguments(message)

    secret = SecretStr("sesame")
    assert traced("open", "ann", "sesame") is None
    assert traced("open", "ann", wrod="sesame") is None
    assert traced("knock", "ann", secret, "sesame") is None
    assert "ann" in traced("knock", "ann", secret)
    assert "bob" in traced("open", "ann", None, [Login("bob", secret)])
    assert "ann" in traced("other", "ann")


@once
async def test_the_guard_of_a_childs_result_applies_on_the_parents_page(sim):
    def refuses(message):
        return message.event.startswith("inspect:result:")

    page, choices = await bought(sim, "large", middleware=[Guard(refuses)])
    text = await text_of(page, choices)
    assert "cents1999" in text
    assert "packer of XL" not in text


@once
async def test_damaged_values_leave_the_page_whole(sim):
    page, choices = await bought(sim, "held")
    store = sim.store("app.db")
    store.execute("update ck_task set data = x'c1'")
    store.execute(
        "update ck_answer set data = cast(replace(data, 'token', '\"') as blob) "
        "where id like 's% charge'"
    )
    text = await text_of(page, choices)
    assert text.count("does not fit the code on this host") == 2
    assert "ftp://ann:**********@labels" in text


@pytest.mark.parametrize("key", ["done", "held"])
@pytest.mark.parametrize("rule", ["show_values", "secret"])
@once
async def test_the_rules_that_hide_values_apply(sim, key, rule, monkeypatch):
    secret = rule == "secret"
    monkeypatch.setattr(
        checkout.Checkout, "__clusterkit_secret__", secret, raising=False
    )
    text = await text_of(*await bought(sim, key, config=Config(show_values=secret)))
    assert rule in text
    assert not any(value in text for value in ("Ann", "R-17", "gift", "packer"))


@once
async def test_the_result_of_an_ended_saga_has_the_guards_of_a_result(sim):
    guard = Guard(lambda _: False)
    page, choices = await bought(sim, "done", middleware=[guard])
    text = await text_of(page, choices)
    assert 'Result{"number": "R-17' in text
    assert "Cancel" not in text
    guard.rule = lambda message: message.event == "inspect:result:buy"
    await trio.sleep(3)
    assert "ResultNot shown: /ui may not use" in await text_of(page, choices)


@once
async def test_the_buttons_need_an_operator_whom_the_guards_admit(sim, caplog):
    guard = Guard(lambda message: message.event == "inspect:cancel_tasks")
    page, choices = await bought(sim, "held", middleware=[guard])
    order = {"kind": "checkouts", "key": "held", "id": int(choices["task"])}

    async def post(action, headers=OPERATOR, **changes):
        body = order | {"action": action} | changes
        return await page.client.post("/ui/tasks", json=body, headers=headers)

    assert (await post("retry", {})).status_code == 401
    assert "/ui may not use" in (await post("cancel")).text
    for name in ("kind", "key", "id", "other"):
        for value in (None, "", ["k"], 1 << 70):
            answer = await post("retry", **{name: value})
            assert answer.status_code in (400, 409), (name, value)
    assert (await post("retry", id=7)).json() == {"changed": 0}
    assert not events(caplog, "task_retried", "task_cancelled", "inspection_failed")
    assert (await post("retry")).json() == {"changed": 1}
    assert "/ui from" in events(caplog, "task_retried")[0].getMessage()


async def test_each_engine_reads_values_and_counts_a_parked_task_once(store_url):
    async with node_with(store_url, entities=checkout.CLASSES) as node:
        read = node.store.database().read_in_background
        for key in ("held", "done"):
            await checkout.buy(node, key)
        await node.entity(checkout.Checkout, "done").result(checkout.Checkout.buy)
        failing = TaskFilter("checkouts", None, only_failed=True)
        work = partial(listing.select, failing, ("", "", 0), 9, str)
        [task] = await eventually(partial(read, work))
        timeline = partial(ask, node._runtime, "timeline", timeout=30)
        found = await timeline("checkouts/held", {"id": task["id"]})
        assert found["arguments"]["value"]["cents"] == 1999
        assert found["steps"][2]["result"]["value"]["holder"] == "packer of XL"
        query = "select id from ck_task_outcome where id <> 0 and kind = 'checkouts'"
        [(id_,)] = await read(lambda transaction: transaction.execute(query))
        ended = await timeline("checkouts/done", {"id": id_})
        assert ended["result"]["value"]["token"] == "*" * 10

        async def parked_after(statement):
            await node.store.database().request(
                lambda t: t.execute(statement), "transaction"
            )
            return await read(partial(count_parked, "checkouts", 9))

        assert await parked_after("update ck_task set state = 'parked'") == 0
        assert await parked_after("delete from ck_answer") == 1
