"""Stored work keeps its arguments when a deploy changes parameters, or it waits."""

from functools import wraps

import msgpack
import pytest
import trio

from clusterkit import DurableEntity, Middleware, Undo, aio, call
from clusterkit.actors.metadata import MAX_ENTRIES, received
from clusterkit.cli.entity.next_release import NextRelease
from clusterkit.durable.posts.post import PARAMETERS
from clusterkit.errors import DecodeError
from clusterkit.inspection.sender import ask
from clusterkit.store.tasks.line_rows import RECORD_ID
from tests.durable.changes.shops import (
    CENTS,
    CUSTOMER,
    FIRST,
    REMOVED,
    SWAPPED,
    UNDOS,
    Release,
    bookings,
)
from tests.durable.tasks.sagas import events, on_both_loops, once
from tests.durable.undo.trips import Trip, refuse
from tests.promises import Promise
from tests.waiting import eventually

REPLACED = "customer: int, amount: int, fee: int = 0"
RENAMED = "customer: int, amount: int, /, fee: int = 0"


def by_sql(sim, **options):
    async def insert(cls, key, handler, *args):
        async with sim.store("db").engine().begin() as db:
            await aio.using(db, **options).entity(cls, key).post(handler, *args)

    return lambda *post: aio.run(insert, *post)


async def with_work(sim, loop, parameters=FIRST):
    old = Release(parameters, loop)
    node = await sim.start("a", entities=[old.shop], store="db")
    await old.leave_work(node, by_sql(sim))
    await trio.sleep(2)
    await sim.stop("a")


async def deploy(sim, release):
    node = await sim.start("a", entities=release.classes, store="db")
    await release.open_all(node)
    return node


@Promise("arguments-keep-parameters")
@Promise("new-parameter-name-is-rename")
@pytest.mark.parametrize(
    ("parameters", "loop"),
    [
        (SWAPPED, "asyncio"),
        (SWAPPED, "trio"),
        (RENAMED, "trio"),
        ("fee: int = 0, customer: int = 0, cents: int = 0", "asyncio"),
        ("cents: int, /, *, customer: int = 0", "trio"),
    ],
)
@once
async def test_each_kind_of_work_gets_its_arguments(sim, parameters, loop):
    await with_work(sim, loop)
    await deploy(sim, new := Release(parameters, loop))
    await sim.skip(60)
    assert sorted(new.booked) == bookings()
    assert not sim.store("db").execute(
        "select 1 from ck_task union select 1 from ck_post"
    )


@Promise("arguments-keep-parameters")
@Promise("unfit-work-waits-or-fails")
@on_both_loops
@once
async def test_work_waits_for_a_removed_parameter_but_an_undo_drops_it(
    sim, loop, caplog
):
    await with_work(sim, loop)
    await deploy(sim, new := Release(REMOVED, loop))
    await sim.skip(30)
    assert sorted(new.booked) == bookings(UNDOS, customer=None)
    for event in "post_failed", "tasks_wait":
        assert "stored for 'customer'" in events(caplog, event)[-1].getMessage()

    await sim.stop("a")
    await deploy(sim, old := Release(FIRST, loop))
    await sim.skip(60)
    assert sorted(old.booked + bookings(UNDOS)) == bookings()


@Promise("new-parameter-name-is-rename")
@once
async def test_each_kind_of_work_waits_for_a_replaced_parameter(sim, caplog):
    await with_work(sim, "asyncio")
    await deploy(sim, new := Release(REPLACED, "asyncio"))
    await sim.skip(30)
    assert new.booked == []
    for event in "post_failed", "tasks_wait", "step_retried":
        assert "put `/` after the new name" in events(caplog, event)[-1].getMessage()

    await sim.stop("a")
    await deploy(sim, new := Release(RENAMED, "asyncio"))
    await sim.skip(120)
    assert sorted(new.booked) == bookings()


@Promise("new-parameter-name-is-rename")
@once
async def test_a_declared_rename_can_be_rolled_back(sim):
    await with_work(sim, "trio", RENAMED)
    await deploy(sim, old := Release(FIRST))
    await sim.skip(60)
    assert sorted(old.booked) == bookings()


@once
async def test_an_undo_waits_if_it_would_have_to_guess(sim):
    await with_work(sim, "trio")
    await deploy(sim, new := Release("amount: int"))
    await sim.skip(10)
    assert not [key for key, *_ in new.booked if key in UNDOS]
    await sim.stop("a")
    await deploy(sim, old := Release(FIRST))
    await sim.skip(60)
    assert {*bookings(UNDOS)} <= {*old.booked}


@once
async def test_a_timeline_shows_each_value_under_its_name(sim):
    await with_work(sim, "trio")
    node = await sim.start("a", entities=[Release(SWAPPED).shop], store="db")
    query = f"""select key, case when id < 0 then {RECORD_ID} else id end from ck_task
    where name like 'pay%'"""
    runs = sim.store("db").execute(query)
    assert len(runs) == 3
    for key, id_ in runs:
        found = await ask(node._runtime, "timeline", f"shop/{key}", {"id": id_})
        assert found["arguments"]["value"] == {"customer": CUSTOMER, "cents": CENTS}


@once
async def test_the_check_fails_for_the_rows_that_would_wait(sim):
    def failures(parameters, *, has_names=True):
        release, failed = NextRelease("shop", Release(parameters).shop), set()

        def post(_, data):
            release.bind_post(data, checks_types=True)

        def undo(key, id_, data):
            data = data if has_names else data.replace(b'"names"', b'"other"')
            release.load_step(key, id_, data)

        for read, query in (
            (post, "key, data from ck_post"),
            (release.bind_task, "key, id, name, state, data from ck_task"),
            (undo, "key, id, data from ck_answer where id like 's%+(undo)%'"),
        ):
            for key, *row in sim.store("db").execute(f"select {query}"):
                try:
                    read(key, *row)
                except DecodeError:
                    failed.add(key)
        return failed

    await with_work(sim, "trio")
    every = {key for key, *_ in bookings()}
    assert failures(FIRST) == failures(SWAPPED) == failures(RENAMED) == set()
    assert failures(REPLACED) == every
    assert failures(REMOVED) == every - {*UNDOS}
    assert failures("cents: int", has_names=False) == every
    assert not failures(f"{FIRST}, *, tip: str = ''", has_names=False)


class Seen(Middleware):
    def __init__(self):
        self.metadata = []

    def incoming(self, message):
        if message.event == "book":
            self.metadata.append({**message.metadata})


@pytest.mark.parametrize("count", [1, MAX_ENTRIES])
@once
async def test_the_names_neither_show_in_metadata_nor_displace_it(sim, count):
    metadata, shop = {str(n): "x" for n in range(count)}, Release(FIRST)
    await sim.start("a", entities=[shop.shop], store="db")
    post = shop.depot, "sql", shop.depot.book, *shop.args
    await by_sql(sim, metadata=metadata)(*post)
    [(data,)] = sim.store("db").execute("select data from ck_post")
    assert received(msgpack.unpackb(data)[3]).items() >= metadata.items()
    await sim.stop("a")
    await sim.start("a", entities=shop.classes, store="db", middleware=[seen := Seen()])
    await eventually(lambda: seen.metadata)
    assert seen.metadata[0] == metadata


@once
async def test_names_that_an_old_host_has_passed_on_from_another_post_do_not_count(sim):
    shop = Release(FIRST)
    await sim.start("a", entities=[shop.shop], store="db")
    await sim.stop("a")
    post = ["book", "member", "a", {PARAMETERS: "relay cents customer"}, shop.args, {}]
    sim.store("db").execute(
        """insert into ck_post (kind, key, due, sender, posted, tries, data)
        values ('depot', 'turn', 0, 'shop/turn', 0, 0, :data)""",
        data=msgpack.packb(post),
    )
    await deploy(sim, shop)
    await sim.skip(60)
    assert shop.booked == bookings(["turn"])


@once
async def test_a_repeat_of_a_post_is_still_one_after_a_rename(sim):
    old, new = Release(FIRST), Release("customer: int, amount: int, /")
    for release in old, new:
        node = await sim.start("a", entities=release.classes, store="db")
        ref = node.entity(release.shop, "outside").idempotent("once")
        await ref.post(release.shop.book, CUSTOMER, CENTS)
        await sim.stop("a")
    await deploy(sim, new)
    await sim.skip(60)
    assert new.booked == bookings(["outside"])


def with_wraps(function):
    @wraps(function)
    def wrapper(*args):
        return function(*args)

    return wrapper


def without_wraps(function):
    def wrapper(*args, **kwargs):
        return function(*args, **kwargs)

    return wrapper


class Index(DurableEntity[list[str]], kind="index"):
    @call
    def put(self, key: str, value: str) -> None:
        raise OSError("closed")

    @call
    async def fill(self) -> None:
        await self.node.entity(type(self), self.key).post(Index.put, "k", "v")

    @call
    def entries(self) -> list[str]:
        return self.state


class Wrapped(Index, kind="index"):
    @call
    @with_wraps
    def put(self, value: str, key: str) -> None:
        self.state += key, value


class Opaque(Index, kind="index"):
    @call
    @without_wraps
    def put(self, key: str, value: str) -> None:
        self.state += key, value


class Overriding(Index, kind="index"):
    @call
    def put(self, name: str, key: str) -> None:
        self.state += name, key


@pytest.mark.parametrize(
    "classes", [(Overriding, Overriding), (Index, Wrapped), (Index, Opaque)]
)
@once
async def test_a_handler_may_be_overridden_or_decorated(sim, classes):
    old, new = classes
    node = await sim.start("a", entities=[old], store="db")
    await node.entity(old, 1).call(Index.fill)
    await by_sql(sim)(old, 1, Index.put, "k", "v")
    await sim.stop("a")
    node = await sim.start("a", entities=[new], store="db")
    await sim.skip(60)
    assert await node.entity(new, 1).call(Index.entries) == ["k", "v"] * 2


@on_both_loops
@pytest.mark.parametrize("reads", [False, True])
@once
async def test_the_undo_of_a_child_waits_if_it_reads_its_key(sim, loop, reads, caplog):
    async def recall(job, step: Undo[int | str | None]) -> None:
        trip.seen.append(f"{step} {reads and step.message_id}")

    async def parent(job, run):
        ref = job.node.entity(trip.cls, "c")
        await run.child("c", ref, trip.cls.work, undo=job.recall)
        refuse()

    async def child(job, run):
        return 7

    trip = Trip(sim, loop)
    trip.cls.recall = recall
    await trip.begin(parent, child)
    if reads:
        await eventually(lambda: "take self.message_id" in caplog.text)
        assert trip.seen == []
        reads = False
    await trip.end()
    assert trip.seen == ["Undo(is_done=True, result=7) False"]
