"""After a rollback, no turn loses a value that only the newer release knows."""

import json
import shutil
import subprocess
import sys
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
import trio

from clusterkit import create_cluster
from clusterkit.cli.entity.next_release import NextRelease
from clusterkit.errors import NewerState
from clusterkit.store.state.history_rows import read_history, update_history
from tests.durable.changes.carts import New, Old, release
from tests.durable.diaries import STORE, once
from tests.durable.hosts import COOKIE, Hosts, environment, until_hosted_by

HERE = Path(__file__).parent
GIFT = {"note": "gift"}
refused = partial(pytest.raises, NewerState, match=r"has stored Line\.")


@asynccontextmanager
async def cart_of(sim, cls):
    node = await sim.start("a", entities=[cls], store=STORE)
    yield partial(node.call, "cart/1")
    await sim.stop("a")


async def deploy(sim, *classes, values=GIFT):
    """Run each class alone. The last stores two lines."""
    for cls in classes:
        async with cart_of(sim, cls) as cart:
            for sku in ("tea", "jam") if cls is classes[-1] else ():
                await cart("add", sku, values)


async def test_a_replacement_fails_until_the_newer_release_is_back(store_url):
    def host(cls):
        return create_cluster(
            "a", port=0, cookie=COOKIE, entities=[cls], store=store_url
        )

    async with host(Old):
        pass
    async with host(New) as node:
        await node.call("cart/1", "add", "tea", GIFT)
    async with host(Old) as node:
        with refused():
            await node.entity(Old, "1").idempotent("k").call(Old.double)
        assert await node.call("cart/1", "lines") == ["tea 1"]
    async with host(New) as node:
        await node.entity(New, "1").idempotent("k").call(New.double)
        assert await node.call("cart/1", "lines") == ["tea 2 gift"]


@pytest.mark.parametrize("how", ["post", "reminder", "update", "step"])
@once
async def test_stored_work_waits_for_the_newer_release(sim, how):
    await deploy(sim, Old, New)
    async with cart_of(sim, Old) as cart:
        await cart("later", how)
        await trio.sleep(200)
        assert await cart("lines") == ["tea 1", "jam 1"]
    async with cart_of(sim, New) as cart:
        await trio.sleep(400)
        assert await cart("lines") == ["tea 2 gift", "jam 1 gift"]


@once
async def test_a_list_of_recent_items_goes_on_in_a_rollback(sim):
    await deploy(sim, Old, New)
    async with cart_of(sim, Old) as cart:
        await cart("rotate", "honey")
    async with cart_of(sim, New) as cart:
        assert await cart("lines") == ["jam 1 gift", "honey 1 none"]


@pytest.mark.parametrize(
    ("history", "values", "is_refused"),
    [
        (["count", "count note tags"], {}, False),
        (["count", "count note tags"], {"tags": ["a"]}, True),
        (["count", "count token"], {}, True),
        (["count note"], GIFT, False),
        (["note", "count note"], GIFT, False),
        (["count note", "count", "count note"], GIFT, False),
        (["count", "count note", "count note code"], GIFT, True),
    ],
)
@once
async def test_only_a_value_of_a_later_set_of_fields_counts(
    sim, history, values, is_refused
):
    await deploy(sim, *map(release, history), values=values)
    store, check = sim.store(STORE), NextRelease("cart", Old)
    check.follow(read_history("cart", store))
    check.load("1", store.execute("select value from ck_state where key = '1'")[0][0])
    assert bool(check.newer_fields) == is_refused
    for _ in range(2):  # the second host finds its own set in the history
        async with cart_of(sim, Old) as cart:
            if is_refused:
                with refused():
                    await cart("double")
            else:
                await cart("double")


@pytest.mark.parametrize("names", [("Line", "Line"), ("Line", "Item"), ("Item",)])
@once
async def test_a_higher_version_drops_a_field_that_looks_newer(sim, names):
    *earlier, last = names
    await deploy(
        sim, *(release("count", n) for n in earlier), release("count note", last)
    )
    async with cart_of(sim, Old) as cart:
        with refused():
            await cart("double")
    async with cart_of(sim, release("count", version=2)) as cart:
        await cart("double")


@once
async def test_a_running_host_learns_of_a_field_with_the_first_state_that_has_it(sim):
    old = await sim.start("old", entities=[Old], store=STORE)
    await sim.start("new", entities=[New], store=STORE, seeds=[old.address])
    await trio.sleep(1)
    keys = (k for k in map(str, range(99)) if old.owner(k, kind="cart").id == "new")
    noted, plain = f"cart/{next(keys)}", f"cart/{next(keys)}"
    await old.call(noted, "add", "tea", GIFT)
    await old.call(plain, "add", "tea", {})
    await sim.stop("new")
    with refused():
        await old.call(noted, "double")
    await old.call(plain, "double")


@once
async def test_a_kept_history_without_sets_gives_the_first_set(sim):
    entries = json.loads((HERE / "history_format1.json").read_text())
    await deploy(sim, Old, values={})
    update_history("cart", lambda _: entries, sim.store(STORE))
    await deploy(sim, New)
    assert json.loads(read_history("cart", sim.store(STORE)))["carts.Line"] == {
        "fields": ["count", "note", "sku"],
        "retired": [],
        "sets": [["count", "sku"], ["count", "note", "sku"]],
        "defaults": {"count": "1", "note": '"none"', "sku": ""},
    }


async def test_a_rollback_after_a_host_of_the_previous_release_has_written_the_history(
    tmp_path, postgres_url, previous_release
):
    shutil.copy(HERE / "carts.py", tmp_path)
    keys = [*map(str, range(40))]
    with Hosts(tmp_path, postgres_url) as hosts:
        await hosts.start("two", "cart=carts:Old", package=previous_release)
        await hosts.start("one", "cart=carts:New")
        async with hosts.client() as client:
            await until_hosted_by(client, "cart", keys, ["one", "two"])
            key = next(k for k in keys if client.owner(k, kind="cart").id == "one")
            cart = partial(client.call, f"cart/{key}")
            await cart("add", "tea", GIFT)
            await hosts.end("two")
            await hosts.start("two", "cart=carts:New")
            await hosts.end("one")

            port = hosts.addresses["two"].rpartition(":")[2]
            words = "-m", "clusterkit", "-p", port, "entity", "check", "cart"
            done = await trio.run_process(
                [sys.executable, *words, "carts:Old"],
                cwd=tmp_path,
                env=environment(),
                capture_stdout=True,
                stderr=subprocess.STDOUT,
            )
            assert b"Line.note is stored in items of lists" in done.stdout

            await hosts.start("one", "cart=carts:Old")
            await hosts.end("two")
            with refused():
                await cart("double")
            await hosts.start("two", "cart=carts:New", package=previous_release)
            await hosts.end("one")
            await cart("double")
            assert await cart("lines") == ["tea 2 gift"]
