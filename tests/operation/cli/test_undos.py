"""What operators see of sagas with `undo=True`, and what their commands do to them."""

import logging
from collections import defaultdict
from dataclasses import dataclass
from functools import partial

import pytest
import trio

from clusterkit import Config, DurableEntity, Rejected, Undo, call, saga
from clusterkit.cli.entity import check as command, question
from clusterkit.composition.commands.tasks import TasksCommand
from clusterkit.errors import RemoteFault
from clusterkit.inspection.activity import MAX_ROWS
from clusterkit.sagas.task_outcome import LAST_STEPS
from tests.durable.inspection.repairs import TOOL
from tests.durable.tasks.sagas import events
from tests.fronts.web.dashboard.pages import Page
from tests.operation.cli.listings import both, eventually, stored_tasks

CARD = "4111-sesame"
UNDONE = defaultdict(list)


@dataclass
class Ticket:
    seat: int


def never() -> bool:
    return False


class Trip(DurableEntity[None], kind="trip"):
    """The words of its key say what it does. The undo of the last seat fails if it `jams`."""

    @saga(public=True, undo=True, grace=0.01)
    async def book(self, run, seats: int) -> int:
        for n in reversed(range(seats)):
            await run.step(f"seat {n}", self.reserve, n, CARD, undo=self.release)
        if "nameless" in self.key:
            await run.step("", self.reserve, 0, CARD, undo=self.release)
        if "parent" in self.key:
            child = self.node.entity(Trip, self.key.replace("parent", "child"))
            await run.child("part", child, Trip.book, 1, undo=self.revoke)
        if "mails" in self.key:
            with trio.CancelScope() as self.race:
                await run.child("mail", self.node.entity(Trip, "mail"), Trip.mail)
        if "ships" in self.key:
            await run.step("ship", self.ship, final=True)
        if "captures" in self.key:
            await run.step("send", self.reserve, 0, CARD, final=True)
            await run.step("capture", self.ship)
        if "fails" in self.key:
            raise Rejected(f"no credit on {CARD}")
        if "returns" in self.key:
            with trio.CancelScope() as self.race:
                await run.step("lost", self.lose, 0, CARD, undo=self.release)
            return seats
        await run.until("verdict", never)
        return seats

    @saga(public=True)
    async def mail(self, run) -> None:
        await run.until("sent", never)

    @mail.ended
    def mailed(self, run):
        raise KeyError

    async def reserve(self, n: int, card: str) -> Ticket:
        return Ticket(n)

    async def lose(self, n: int, card: str) -> Ticket:
        self.race.cancel()
        raise OSError

    async def ship(self) -> None:
        raise OSError("no van")

    async def release(self, ticket: Undo[Ticket], n: int, card: str) -> None:
        if "jams" in self.key and n == 0:
            raise OSError(f"no line for {card}")
        if "slow" in self.key and n == 0:
            await trio.sleep_forever()
        UNDONE[self.key].append(n)

    async def revoke(self, part: Undo[int], seats: int) -> None:
        UNDONE[self.key].append("part")

    @call
    async def cancel(self):
        await self.book.cancel()

    @call
    def give_up(self):
        self.race.cancel()

    @call
    def remove(self):
        self.delete()


class SecretTrip(Trip, kind="secret"):
    __clusterkit_secret__ = True


@pytest.fixture
def engine():
    return "sqlite"


@pytest.fixture
async def foo(start_node, request, engine):
    UNDONE.clear()
    store, config = request.getfixturevalue(f"{engine}_url"), Config(drain_timeout=0.2)
    entities = [Trip, SecretTrip]
    async with start_node("foo", entities=entities, store=store, config=config) as node:
        yield node


async def at_step(foo, key, name):
    """Wait until the saga of a key is listed at a step; return it."""

    async def find():
        tasks = await stored_tasks(foo)
        return [t for t in tasks if t["key"] == key and t["step"]]

    def is_there(tasks):
        steps = (t["step"] for t in tasks if t["step"]["name"] == name)
        return any(s["verb"] != "step" or s["failures"] or "slow" in key for s in steps)

    return (await eventually(find, is_there))[0]


async def begin(foo, key, step, seats=2, cls=Trip):
    await foo.entity(cls, key).post(cls.book, seats)
    return await at_step(foo, key, step)


async def ended(foo):
    await eventually(partial(stored_tasks, foo), lambda tasks: not tasks)


async def pages(foo, task):
    """Return the HTML of the kind, of the entity and of the timeline, without the dialog."""
    page, kind = Page(foo), {"entities": task["kind"]}
    choices = kind, kind | {"key": task["key"]}
    choices += (choices[1] | {"task": str(task["id"])},)
    return [(await page.html(**one)).partition("<dialog")[0] for one in choices]


@pytest.fixture
def answers(monkeypatch):
    """Answers the questions of a terminal from a list, to which it adds the questions."""
    queue = []

    async def agrees(text):
        queue.append(text)
        return queue.pop(0)

    monkeypatch.setattr(question, "has_terminal", lambda: True)
    monkeypatch.setattr(question, "agrees", agrees)
    return queue


@both
async def test_declared_undos_are_no_steps_and_hide_none(foo, at_foo):
    task = await begin(foo, "waits", "verdict", seats=MAX_ROWS + 1)
    assert (task["name"], task["state"], task["undo"]) == ("book", "waiting", None)
    [shown] = (await at_foo("show", "trip/waits")).data["steps"]
    assert shown["more"] == 2
    *_, timeline = await pages(foo, task)
    assert "(undo)" not in f"{shown}{timeline}"
    assert 'data-explanation="cancel undo"' in timeline


@pytest.mark.parametrize(
    ("engine", "key", "outcome", "cause"),
    [
        ("sqlite", "jams", "cancelled", "cancel"),
        ("postgres", "jams fails", "failed", "failure"),
        ("sqlite", "jams returns", "done", "return"),
    ],
)
async def test_each_view_says_why_a_saga_undoes(foo, at_foo, key, outcome, cause):
    undo = "(undo) lost" if outcome == "done" else "(undo) seat 0"
    await begin(foo, key, "verdict" if outcome == "cancelled" else undo)
    await foo.entity(Trip, key).call(Trip.cancel)  # this changes no other end
    task = await at_step(foo, key, undo)
    error = f"Rejected: no credit on {CARD}" if outcome == "failed" else None
    assert task["undo"] == {"outcome": outcome, "error": error, "final": None}

    commands = ("tasks", "list"), ("show", f"trip/{key}"), ("tasks", "groups")
    texts = [(await at_foo(*words, terminal=True)).out for words in commands]
    _, _, timeline = html = await pages(foo, task)
    for text in texts + html:
        assert f"undoes after its {cause}" in text
        assert undo in text
        assert "OSError: no line" in text
        assert "(end)" not in text
    assert all(error in text for text in (*texts[:2], timeline) if error)
    assert all('data-explanation="cancel skip"' in text for text in html[::2])


async def test_a_skip_needs_consent_and_stays_visible(foo, at_foo, answers):
    task = await begin(foo, "jams fails", "(undo) seat 0", seats=LAST_STEPS + 1)
    words = "tasks", "cancel", "--of", "trip/jams fails"
    answers += True, False
    assert (await at_foo(*words)).code == "declined"
    assert "skip '(undo) seat 0' for good" in answers[1]
    assert not UNDONE

    answers[:] = True, True
    assert (await at_foo(*words)).data["changed"] == 1
    await ended(foo)
    [outcome] = (await at_foo("show", "trip/jams fails")).data["outcomes"]
    skipped, *others = outcome["steps"]
    assert (skipped["name"], skipped["state"]) == ("(undo) seat 0", "skipped")
    assert "OSError: no line" in skipped["error"]
    assert [step["state"] for step in others] == ["done"] * (LAST_STEPS - 1)
    assert ">skipped<" in (await pages(foo, task))[2]


async def test_a_saga_shows_the_child_that_holds_up_its_undos(foo):
    await begin(foo, "mails", "mail")
    await at_step(foo, "mail", "sent")
    await foo.entity(Trip, "mails").call(Trip.give_up)
    await at_step(foo, "mail", "(stuck)")
    await at_step(foo, "mails", "verdict")
    await foo.entity(Trip, "mails").call(Trip.cancel)
    task = await at_step(foo, "mails", "mail")
    assert (task["state"], task["undo"]["outcome"]) == ("waiting", "cancelled")


async def test_an_undo_that_is_well_is_not_skipped(foo, at_foo):
    await begin(foo, "slow fails", "(undo) seat 0")
    ran = await at_foo("tasks", "cancel", "--of", "trip/slow fails")
    assert "no undo or final step of it fails or hangs" in ran.out


async def test_only_the_cancel_of_their_group_skips_many_undos(foo, at_foo, answers):
    task = await begin(foo, "jams", "verdict")
    words = "tasks", "cancel", "--of", "trip", "--all", "--yes"
    assert (await at_foo(*words)).data["changed"] == 1
    await at_step(foo, "jams", "(undo) seat 0")
    again = await at_foo(*words)
    assert (again.data["changed"], "left alone: 1" in again.err) == (0, True)
    # It repeats a batch whose answer was lost.
    batch = {"action": "cancel", "among": "trip", "tasks": [["jams", task["id"]]]}
    repeat = TasksCommand(foo, foo._runtime, TOOL, {"timeout": 20, **batch})
    assert await repeat.run() == {"changed": 0, "failures": []}

    [group] = (await at_foo("tasks", "groups")).data["groups"]
    assert group["undo"] == {"outcome": "cancelled", "final": False}
    answers.append(True)
    await at_foo("tasks", "cancel", "--group", group["group"])
    assert answers[0].startswith("1 task of trip: skip '(undo) seat 0' for good")
    await ended(foo)
    assert UNDONE == {"jams": [1]}


async def test_a_cancel_that_waits_for_a_final_step(foo, at_foo, answers):
    for key in "ships", "ships too":
        await begin(foo, key, "ship")
    await foo.entity(Trip, "ships").call(Trip.cancel)
    task = await at_step(foo, "ships", "ship")
    assert task["undo"] == {"outcome": "cancelled", "error": None, "final": "ship"}
    assert len((await at_foo("tasks", "groups")).data["groups"]) == 2
    html = await pages(foo, task)
    for text in (await at_foo("tasks", "list", terminal=True)).out, *html:
        assert "its cancel waits for a final step" in text
    assert 'data-explanation="cancel final"' in html[2]
    answers += True, False
    await at_foo("tasks", "cancel", "--of", "trip/ships")
    assert "give up the final step 'ship'" in answers[1]


async def test_a_cancel_that_waits_for_the_step_after_one(foo, at_foo, answers):
    await begin(foo, "captures", "capture")
    await foo.entity(Trip, "captures").call(Trip.cancel)
    task = await at_step(foo, "captures", "capture")
    assert task["undo"] == {"outcome": "cancelled", "error": None, "final": "capture"}
    answers += True, True
    await at_foo("tasks", "cancel", "--of", "trip/captures")
    assert "'capture', which may have acted" in answers[1]
    await ended(foo)
    assert not UNDONE


async def test_no_view_or_log_has_the_values_of_a_secret_saga(foo, at_foo, caplog):
    caplog.set_level(logging.DEBUG, "clusterkit")
    task = await begin(foo, "jams fails", "(undo) seat 0", cls=SecretTrip)
    assert task["undo"]["error"] == "Rejected"
    texts = await pages(foo, task)
    for words in ("tasks",), ("tasks", "cancel", "--of", "secret/jams fails"):
        texts += [(await at_foo("show", "secret/jams fails")).out]
        texts += [(await at_foo(*words)).out]
    await ended(foo)
    texts += [(await at_foo("show", "secret/jams fails")).out, *await pages(foo, task)]
    assert events(caplog, "undo_skipped")
    assert CARD not in f"{texts}{caplog.text}{[vars(r) for r in caplog.records]}"


async def stored(foo, *tables):
    read = foo.store.database().read
    rows = [row for table in tables for row in await read(f"select * from ck_{table}")]
    return repr([[bytes(c) if type(c) is memoryview else c for c in r] for r in rows])


@pytest.mark.parametrize("engine", ["postgres", "sqlite"])
async def test_undos_leave_the_store_with_their_entity(foo, caplog):
    await begin(foo, "parent", "part")
    await at_step(foo, "child", "verdict")
    assert CARD in await stored(foo, "answer")
    with pytest.raises(RemoteFault, match="has steps to undo"):
        await foo.entity(Trip, "parent").call(Trip.remove)
    await foo.erase(Trip, "parent")
    await ended(foo)
    assert CARD not in await stored(foo, "answer", "task", "post", "task_outcome")
    dropped = {record.fields["entity"] for record in events(caplog, "undos_dropped")}
    assert (dropped, UNDONE) == ({"trip/parent", "trip/child"}, {})


async def test_the_erasure_of_a_child_takes_its_error_from_its_parent(foo):
    await foo.entity(Trip, "parent fails").post(Trip.book, 1)
    with pytest.raises(Rejected, match=CARD):
        await foo.entity(Trip, "parent fails").within(20).result(Trip.book)
    await foo.erase(Trip, "child fails")
    assert CARD not in await stored(foo, "answer", "task", "post", "task_outcome")


async def other_card(self, ticket: Undo[Ticket], n: int, card: int) -> None: ...
async def other_ticket(self, ticket: Undo[str], n: int, card: str) -> None: ...
async def more(self, ticket: Undo[Ticket], n: int, card: str, day: int) -> None: ...
async def optional(self, ticket: Undo[Ticket], n: int, card: str, day: int = 0): ...
async def other_result(self, run, seats: int) -> Ticket: ...


async def test_entity_check_reads_undos_and_ends(foo, at_foo, monkeypatch):
    async def failures(**members):
        monkeypatch.setattr(command, "_checked", set())
        cls = type("Next", (Trip,), {"__module__": __name__, **members})
        monkeypatch.setitem(globals(), "Next", cls)
        words = "entity", "check", "trip", f"{__name__}:Next", "--stored-only"
        ran = await at_foo(*words)
        data = ran.json["data"]
        assert not data.get("unchecked")
        assert ran.status == bool(data["failures"])
        assert CARD not in ran.out + ran.err or "__clusterkit_secret__" not in members
        return {(one["key"], one["error"].split("'")[1]) for one in data["failures"]}

    await begin(foo, "waits", "verdict", seats=1)
    await begin(foo, "jams returns", "(undo) lost", seats=0)
    await begin(foo, "jams fails", "(undo) seat 0", seats=1)
    await begin(foo, "nameless", "verdict", seats=0)
    done = {
        ("waits", "(undo) seat 0"),
        ("jams fails", "(undo) seat 0"),
        ("nameless", "(undo) "),
    }
    every = {*done, ("jams returns", "(undo) lost")}
    assert await failures() == await failures(release=optional) == set()
    assert await failures(release=None) == await failures(release=more) == every
    assert await failures(release=other_card, __clusterkit_secret__=True) == every
    assert await failures(release=other_ticket) == done
    book = saga(public=True, undo=True)(other_result)
    assert await failures(book=book) == {("jams returns", "(end)")}
