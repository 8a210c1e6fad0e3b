"""One node's keys: the owner's writes, and how copies are updated."""

from __future__ import annotations

import pytest

from clusterkit.core.replica import (
    DELETED,
    MAX_CHANGES,
    MAX_VERSION,
    NOTHING,
    Change,
    KeyReplica,
    Part,
    Summary,
)
from tests.promises import Promise

ANY = 10**6


def owner(*writes, incarnation=1):
    """Return the replica of an owner.

    Each argument is a write: `key=value`, or `-key` to delete the key.
    """
    replica = KeyReplica(incarnation)
    for word in writes:
        write(replica, word)
    return replica


def write(replica, word):
    key, _, value = word.removeprefix("-").partition("=")
    return replica.write(key, DELETED if word.startswith("-") else value.encode())


def part(replica, known=NOTHING, room=ANY):
    return replica.part_for("a", known, room, lambda _: 1)


def copy_of(replica):
    copy = KeyReplica()
    copy.take(part(replica))
    return copy


def keys(replica):
    return {change.key: change.value for change in replica}


# The owner.


def test_each_write_has_the_next_version():
    replica = owner("x=1", "y=2", "x=3")
    assert list(replica) == [Change("y", 2, b"2"), Change("x", 3, b"3")]
    assert replica.summary.extent == (1, 3, 0)


def test_deleted_key_is_gone_and_its_tombstone_is_sent():
    replica = owner("x=1", "y=2", "-x")
    assert replica.get("x") is None
    assert keys(replica) == {"y": b"2"}
    assert part(replica, Summary(1, 2, 0)).changes == [Change("x", 3, DELETED)]


def test_raising_the_floor_drops_tombstones_up_to_it():
    replica = owner("x=1", "y=2", "-x", "-y")
    replica.raise_floor(3)
    assert [change.key for change in replica.tombstones()] == ["y"]
    assert (len(replica), replica.floor) == (1, 3)


# Parts for a reader.


@Promise("node-changes-in-order")
def test_reader_gets_the_changes_after_its_version():
    replica = owner("x=1", "y=2", "z=3")
    assert part(replica, Summary(1, 1, 0)) == Part(
        "a", 1, 1, 3, 0, [Change("y", 2, b"2"), Change("z", 3, b"3")]
    )


@pytest.mark.parametrize(
    "known", [Summary(1, 3, 0), Summary(1, 4, 0), Summary(2, 0, 0)], ids=str
)
def test_complete_reader_gets_nothing(known):
    assert part(owner("x=1", "y=2", "z=3"), known) is None


def test_empty_copy_has_nothing_to_send():
    assert part(KeyReplica()) is None


def test_reader_with_an_earlier_incarnation_gets_everything():
    sent = part(owner("x=1", "y=2", incarnation=2), Summary(1, 9, 9))
    assert (sent.since, len(sent.changes)) == (0, 2)


@Promise("nodes-agree")
def test_reader_below_the_floor_gets_everything():
    replica = owner("x=1", "y=2", "-x", "z=3")
    replica.raise_floor(3)
    sent = part(replica, Summary(1, 2, 0))
    assert (sent.since, sent.version, sent.floor) == (0, 4, 3)
    assert [change.key for change in sent.changes] == ["y", "z"]


def test_reader_at_the_floor_gets_only_the_floor():
    replica = owner("x=1", "-x")
    replica.raise_floor(2)
    assert part(replica, Summary(1, 2, 0)) == Part("a", 1, 2, 2, 2, [])


@Promise("node-changes-in-order")
def test_changes_that_do_not_fit_are_sent_next_time():
    replica = owner("x=1", "y=2", "z=3")
    first = part(replica, room=2)
    assert (first.version, len(first.changes)) == (2, 2)
    rest = part(replica, Summary(1, first.version, 0))
    assert (rest.since, rest.changes) == (2, [Change("z", 3, b"3")])


def test_one_change_is_sent_however_large():
    assert len(part(owner("x=1", "y=2"), room=0).changes) == 1


# Applying parts.


@Promise("nodes-agree")
def test_copy_equals_its_owner():
    replica = owner("x=1", "y=2", "-x")
    copy = copy_of(replica)
    assert copy.summary == replica.summary
    assert list(copy) == list(replica)


@Promise("node-changes-in-order")
def test_repeated_part_changes_nothing():
    replica = owner("x=1", "y=2")
    copy = copy_of(replica)
    assert copy.take(part(replica)) == []
    assert copy.take(part(owner("x=0"))) == []
    assert keys(copy) == {"x": b"1", "y": b"2"}


@Promise("node-changes-in-order")
def test_part_after_a_gap_is_ignored():
    replica = owner("x=1", "y=2", "z=3")
    copy = KeyReplica(1)
    copy.take(part(replica, room=1))
    assert not copy.fits(part(replica, Summary(1, 2, 0)))
    assert copy.take(part(replica, Summary(1, 2, 0))) == []
    assert copy.version == 1


@Promise("nodes-agree")
def test_new_incarnation_replaces_the_old_one():
    copy = copy_of(owner("x=1", "y=2", "z=3"))
    changes = copy.take(part(owner("x=1", "w=4", "u=5", incarnation=2)))
    assert keys(copy) == {"x": b"1", "w": b"4", "u": b"5"}
    assert {(c.key, c.value) for c in changes} == {
        ("y", DELETED),
        ("z", DELETED),
        ("u", b"5"),
        ("w", b"4"),
    }


@Promise("node-changes-in-order")
def test_part_of_an_old_incarnation_is_ignored():
    copy = copy_of(owner("x=2", incarnation=2))
    assert copy.take(part(owner("x=1", "y=1", "z=1"))) == []
    assert keys(copy) == {"x": b"2"}


def test_new_incarnation_must_start_with_its_first_part():
    copy = copy_of(owner("x=1"))
    late = part(owner("x=2", "y=2", incarnation=2), Summary(2, 1, 0))
    assert copy.take(late) == []
    assert copy.summary.extent == (1, 1, 0)


@Promise("nodes-agree")
def test_copy_below_the_floor_drops_keys_deleted_meanwhile():
    replica = owner("x=1", "y=2")
    copy = copy_of(replica)
    write(replica, "-x")
    replica.raise_floor(3)
    changes = copy.take(part(replica, copy.summary))
    assert changes == [Change("x", 3, DELETED)]
    assert keys(copy) == {"y": b"2"}


@Promise("nodes-agree")
def test_copy_that_receives_everything_again_ignores_senders_below_the_floor():
    replica = owner("x=1", "y=2", "z=3")
    stale = copy_of(replica)
    copy = KeyReplica(1)
    write(replica, "-z")
    write(replica, "w=4")
    replica.raise_floor(4)
    copy.take(part(replica, room=1))
    assert copy.version < copy.floor
    assert copy.take(part(stale, copy.summary)) == []
    copy.take(part(replica, copy.summary))
    assert keys(copy) == {"x": b"1", "y": b"2", "w": b"4"}


def test_deleting_an_absent_key_is_not_reported():
    replica = owner("x=1", "-x", "y=2")
    assert KeyReplica().take(part(replica)) == [Change("y", 3, b"2")]


# False claims.


@pytest.mark.parametrize("claimed", [Summary(1, 50, 0), Summary(1, 50, 50)], ids=str)
def test_owner_overrides_a_false_claim(claimed):
    replica = owner("x=1", "y=2")
    liar = KeyReplica(1)
    liar.take(Part("a", 1, 0, 50, claimed.floor, [Change("evil", 50, b"!")]))
    replica.outgrow(claimed)
    changes = liar.take(part(replica, liar.summary))
    assert Change("evil", replica.version, DELETED) in changes
    assert keys(liar) == keys(replica) == {"x": b"1", "y": b"2"}


def test_owner_overrides_a_claimed_later_incarnation():
    replica = owner("x=1")
    replica.outgrow(Summary(7, 3, 0))
    assert replica.summary.extent == (8, 1, 0)


@pytest.mark.parametrize(
    "claimed",
    [
        Summary(1, 2, 40),
        Summary(7, 3, 40),
        Summary(7, 3, 0),
        Summary(1, MAX_VERSION, 0),
    ],
    ids=str,
)
def test_floor_stays_within_the_version_after_a_false_claim(claimed):
    replica = owner("x=1", "y=2", "-y")
    replica.raise_floor(3)
    replica.outgrow(claimed)
    assert (replica.incarnation, replica.version) > claimed[:2]
    assert replica.floor <= replica.version <= MAX_VERSION // 2
    assert replica.incarnation > claimed.incarnation or replica.floor > claimed.floor


def test_overriding_a_false_claim_changes_nothing_for_other_readers():
    replica = owner("x=1", "y=2")
    copy = copy_of(replica)
    replica.outgrow(Summary(1, 50, 0))
    assert copy.take(part(replica, copy.summary)) == []
    assert copy.summary == replica.summary


def test_check_differs_if_the_contents_differ():
    replica = owner("x=1", "y=2", "-x")
    assert copy_of(replica).check == replica.check != 0
    for writes in (["x=1", "y=3", "-x"], ["x=1", "z=2", "-x"], ["x=1", "y=2", "x="]):
        assert owner(*writes).check != replica.check
    replica.raise_floor(3)
    alive = KeyReplica(1)
    alive.take(Part("a", 1, 0, 3, 3, [Change("y", 2, b"2")]))
    assert alive.summary == replica.summary


def test_owner_overrides_a_false_claim_of_the_same_version():
    replica, lie = owner("x=1"), copy_of(owner("x=2"))
    assert replica.is_below(lie.summary)
    replica.outgrow(lie.summary)
    lie.take(part(replica, lie.summary))
    assert lie.summary == replica.summary
    assert not replica.is_below(lie.summary)


def test_part_has_a_bounded_number_of_changes():
    """A copy can have more keys than its owner ever had, if a peer has lied."""
    replica = owner(*(f"k{n}=1" for n in range(2 * MAX_CHANGES + 10)))
    copy = KeyReplica()
    for _ in range(3):
        sent = part(replica, copy.summary)
        assert len(sent.changes) <= MAX_CHANGES
        copy.take(sent)
    assert copy.summary == replica.summary
