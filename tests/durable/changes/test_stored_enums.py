"""Within one version of a kind, no stored value of an enum passes to another member."""

import json
import shutil
from dataclasses import make_dataclass
from enum import Enum, Flag, IntEnum
from pathlib import Path
from typing import Literal

import pydantic
import pytest

from clusterkit import DurableEntity, StatefulEntity, create_cluster
from clusterkit.cli.entity.next_release import NextRelease
from clusterkit.errors import StoreError
from clusterkit.store.state.history_rows import read_history, update_history
from tests.durable.diaries import STORE, once
from tests.durable.hosts import COOKIE, ROOT, Hosts, until_hosted_by

HERE = Path(__file__).parent
SHIFTED = r"has stored Status\.PAID as 2, which would now load as HELD; keep PAID = 2"


def enum_of(members, base=Enum, qualname="Status"):
    """Take names for `auto()`, as in "A B", or with their values, as in "A=1 B=1"."""
    if "=" in members:
        pairs = (each.split("=") for each in members.split())
        members = [(name, json.loads(value)) for name, value in pairs]
    return base("Status", members, module="shop", qualname=qualname)


def kind_with(annotation, base=DurableEntity, version=1, kind="order"):
    class Order(base[annotation | None], kind=kind, version=version):
        @staticmethod
        def migrate(old, version):
            return old

    return Order


def release(members, **options):
    return kind_with(enum_of(members), **options)


async def deploy(sim, *classes):
    for cls in classes:
        await sim.start("host", entities=[cls], store=STORE)
        await sim.stop("host")


def changes_for(sim, cls):
    """Return what `entity check` says without a running release."""
    check = NextRelease("order", cls)
    check.follow(read_history("order", sim.store(STORE)))
    return [change.text for change in check.enum_changes()]


@pytest.mark.parametrize("base", [DurableEntity, StatefulEntity])
@once
async def test_a_host_with_an_inserted_member_does_not_start(sim, base):
    old = release("NEW PAID", base=base)
    await deploy(sim, old)
    with pytest.raises(StoreError, match=SHIFTED):
        await deploy(sim, release("NEW HELD PAID", base=base))
    await deploy(sim, release("NEW PAID HELD", base=base), old)


@pytest.mark.parametrize(
    ("history", "member", "heir"),
    [
        (["A B C", "A C"], "B", "C"),
        (['A="a" B="b"', 'A="b" B="a"'], "B", "A"),
        (["A=0.5", "B=0.5 A=1.5"], "A", "B"),
        (["A B", "A=1 B=5", "A=1 C=2 B=5"], "B", "C"),
        (["A B", "A", "A C B"], "B", "C"),
        (["A=1 DEFAULT=1", "B=1 A=2 DEFAULT=1"], "A", "B"),
    ],
)
@once
async def test_the_host_and_the_check_refuse_a_passed_value(sim, history, member, heir):
    *earlier, cls = map(release, history)
    await deploy(sim, *earlier)
    assert changes_for(sim, cls)[0] == f"gives the value of {member} to {heir}"
    with pytest.raises(StoreError, match=rf"Status\.{member} as .* load as {heir};"):
        await deploy(sim, cls)


@pytest.mark.parametrize(
    "history",
    [
        ["A B", "A B C", "A=1 C=3"],
        ["A B", "A=1 B=2 C=2", "A=1 C=2 B=2", "A C"],
        ["A B", "A C", "A C B"],
        ["A=1 B=2", "B=2 A=1"],
        ["A=1 B=2 DEFAULT=1", "A=1 B=2 DEFAULT=2", "A=1 B=2 DEFAULT=2 FIRST=1"],
        ["A=[1] B=[2]", "A=[2] B=[1]"],  # a row has the names of these
    ],
)
@once
async def test_a_change_that_moves_no_value_starts_and_so_does_its_rollback(
    sim, history
):
    first, *later = map(release, history)
    await deploy(sim, first)
    for cls in *later, *later[::-1], first:
        assert changes_for(sim, cls) == []
        await deploy(sim, cls)


@once
async def test_only_the_bits_of_flags_count(sim):
    await deploy(sim, kind_with(enum_of("A=1 B=2 ALL=3", Flag)))
    await deploy(sim, kind_with(enum_of("A=1 B=2 C=4 BOTH=3 ALL=7", Flag)))
    with pytest.raises(StoreError, match=r"Status\.B as 2"):
        await deploy(sim, kind_with(enum_of("A C B", Flag)))


def in_a_model_of_values(enum):
    config = {"use_enum_values": True}
    return pydantic.create_model("Row", __config__=config, status=(enum, ...))


def in_a_subclass(enum):
    base = make_dataclass("Event", [("tag", Literal["event"])])
    base.kept = make_dataclass("Changed", [("status", enum)], bases=(base,))
    return base


@pytest.mark.parametrize(
    "around",
    [
        lambda enum: dict[enum, int],
        lambda enum: make_dataclass("Row", [("all", list[tuple[str, enum | None]])]),
        lambda enum: Literal[enum.NEW, enum.PAID],
        lambda enum: pydantic.Secret[enum],
        in_a_model_of_values,
        in_a_subclass,
    ],
)
@once
async def test_an_enum_counts_anywhere_in_the_state(sim, around):
    await deploy(sim, kind_with(around(enum_of("NEW PAID", IntEnum))))
    with pytest.raises(StoreError, match=SHIFTED):
        await deploy(sim, kind_with(around(enum_of("NEW HELD PAID", IntEnum))))


@once
async def test_enums_of_one_name_have_a_record_each(sim):
    def both(order, payment):
        of_order = enum_of(order, qualname="Order.Status")
        return kind_with(tuple[of_order, enum_of(payment, qualname="Payment.Status")])

    await deploy(sim, both("NEW PAID", "PAID NEW"), both("NEW PAID SENT", "PAID NEW"))
    with pytest.raises(StoreError, match=r"Payment\.Status\.PAID as 1"):
        await deploy(sim, both("NEW PAID", "NEW PAID"))


@once
async def test_a_refused_host_records_nothing_for_its_other_kinds(sim):
    await deploy(sim, release("NEW PAID"))
    kinds = [release("NEW HELD PAID", kind=kind) for kind in ("invoice", "order")]
    with pytest.raises(StoreError, match=SHIFTED):
        await sim.start("host", entities=kinds, store=STORE)
    assert read_history("invoice", sim.store(STORE)) is None


@once
async def test_each_version_has_its_record_in_the_kept_format(sim):
    kept = json.loads((HERE / "enum_values_format1.json").read_text())
    second = release('NEW="new" SENT="sent"', version=2)
    await deploy(sim, release("NEW PAID SHIPPED"), release("NEW PAID SENT"), second)
    assert json.loads(read_history("order", sim.store(STORE))) == kept
    update_history("copy", lambda _: kept, sim.store(STORE))
    await deploy(sim, release("NEW HELD PAID", kind="copy", version=3))
    await deploy(sim, release("NEW PAID SHIPPED", kind="copy"))
    with pytest.raises(StoreError, match=SHIFTED):
        await deploy(sim, release("NEW HELD PAID", kind="copy"))


async def test_a_store_goes_back_to_the_previous_release_and_forth_again(
    tmp_path, store_url, previous_release
):
    shutil.copy(HERE / "shipments.py", tmp_path)
    with Hosts(tmp_path, store_url) as hosts:
        for key, package in enumerate([ROOT, previous_release, ROOT]):
            await hosts.start(
                "one", "shipments:Shipment", package=package, has_seeds=False
            )
            async with hosts.client() as client:
                await until_hosted_by(client, "shipment", ["0"], ["one"])
                await client.call(f"shipment/{key}", "ship", "post")
                for each in range(key + 1):
                    assert await client.call(f"shipment/{each}", "status") == "SHIPPED"
            await hosts.end("one")
    status = Enum("Status", "NEW HELD PAID SHIPPED", module="shipments")
    options = {"entities": [kind_with(status, kind="shipment")], "store": store_url}
    with pytest.raises(StoreError, match=SHIFTED):
        async with create_cluster("new", port=0, cookie=COOKIE, **options):
            pass
