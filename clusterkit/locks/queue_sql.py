"""The statements for the queue of a lock. Each function may be repeated.

Each claim has a ticket: its number in line, and the fencing token of its holder.
A claim is granted when its weight and that of all earlier claims fit into the size. An
expired claim counts until it is deleted, so a renewal and a takeover never both succeed.
A waiter has a short lease, and gets its whole ttl in the transaction that grants it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from clusterkit.errors import SizeDiffers

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.locks.terms import LockOptions
    from clusterkit.store.engine import Transaction

FREED: Final = "freed"
"""The topic of the notice that a claim was released."""

_RESIZE: Final = "update ck_lock set size = :size where name = :name"
_OWNERS: Final = "select owner from ck_claim where name = :name"
_INSERT: Final = """
insert into ck_claim (name, ticket, owner, weight, ttl, expires)
values (:name, :ticket, :owner, :weight, :ttl, {now} + :ttl)"""
_RENEW: Final = """
update ck_claim set owner = :owner, ttl = :ttl, expires = {now} + :ttl
where name = :name and ticket = :ticket and owner in (:holder, :waiter) returning 1"""
# A lease that is too long is cut, not deleted: its holder may be alive. The margin of a
# second allows for a clock that is slewed.
_SHORTEN: Final = """
update ck_claim set expires = {now} + ttl
where name = :name and expires > {now} + ttl + 1000000 returning 1"""
_AHEAD: Final = """
select coalesce(sum(weight), 0) from ck_claim where name = :name and ticket < :ticket"""
_DELETE_DEAD: Final = "delete from ck_claim where name = :name and {dead}"
_DELETE: Final = """
delete from ck_claim where name = :name and owner in (:holder, :waiter) returning 1"""
_AWAIT_JOINS: Final = "select 1 from ck_lock where name = :name {for_update}"

LIVING_AHEAD: Final = """
select coalesce(sum(weight), 0), coalesce(min(expires) - {now}, 0) from ck_claim
where name = :name and ticket < :ticket and not {dead}"""
"""The weight before a ticket, and when its first part expires. It is only a hint."""

QUEUE: Final = """
select size, ticket, owner, weight, expires - {now}
from ck_claim join ck_lock using (name)
where name = :name and not {dead} order by ticket"""
"""The living claims of a lock, in order."""

# It locks the row until the commit, so claims appear in the order of their tickets.
_DRAW: Final = """
insert into ck_lock as kept (name, size, last) values (:name, :size, {wall})
on conflict (name) do update set last = {most}(kept.last + 1, excluded.last)
returning last, size"""


class Owner(NamedTuple):
    """The parts of the text in the column `owner` of a claim.

    It is a random id, a space, and the node's name. Suffixes of the id hold the facts that
    the table has no column for. Nodes that do not know the suffixes only compare the text.

    Attributes:
        claim_id: The random id of the claim.
        node: The name of its node.
        size: The claim's own size while a semaphore changes its size; otherwise 0.
        is_waiting: Whether its node has yet to take the grant.
    """

    claim_id: str
    node: str
    size: int = 0
    is_waiting: bool = False

    def text(self, *, is_waiting: bool) -> str:
        """Return the column's value for a waiter or a holder."""
        size = f"/{self.size}" if self.size else ""
        return f"{self.claim_id}{size}{'?' if is_waiting else ''} {self.node}"


def parse_owner(text: str) -> Owner:
    """Return the parts of a column's value."""
    with_suffixes, _, node = text.partition(" ")
    claim_id, _, size = with_suffixes.removesuffix("?").partition("/")
    return Owner(claim_id, node, int(size or 0), with_suffixes.endswith("?"))


class QueuePlace(NamedTuple):
    """A claim's position in the queue.

    Attributes:
        ticket: Its number in line, and its fencing token.
        is_granted: Whether it fits.
        clock_went_back: Whether other claims were to last for longer than their ttl.
        other_size: The size with which a semaphore is in use, if that refuses the claim.
    """

    ticket: int
    is_granted: bool
    clock_went_back: bool = False
    other_size: int = 0


def join(
    options: LockOptions,
    owner: Owner,
    released: Sequence[Owner],
    transaction: Transaction,
) -> QueuePlace:
    """Add a claim to the queue; with a timeout of 0, only if it is granted.

    It first deletes the claims of the `released` owners, whose own releases may still
    be on their way.
    """
    execute, name = transaction.execute, options.key
    # Nodes that know only the previous size refuse any other in the lock's row.
    shown = options.previous_size or options.size
    ticket, size = _next_token(name, shown, transaction)
    execute(_DELETE_DEAD, name=name)
    # Also its own: after a lost answer the claim would wait for itself.
    for each in (owner, *released):
        execute(_DELETE, name=name, **_texts(each))
    if size not in (accepted := {options.size, shown}):
        sizes = {parse_owner(o).size or size for (o,) in execute(_OWNERS, name=name)}
        if others := sizes - accepted:
            place = _behind(options, ticket, transaction)
            return place._replace(other_size=max(others))
        execute(_RESIZE, name=name, size=shown)
    place = _place(options, ticket, transaction)
    if place.is_granted or options.timeout:
        execute(_INSERT, weight=options.weight, **_row(options, owner, place))
    return place


def advance(
    options: LockOptions, owner: Owner, ticket: int, transaction: Transaction
) -> QueuePlace | None:
    """Remove expired claims, and renew or grant a waiting one; None if it has expired."""
    # In this order, or two expired waiters would each hold the row that the other needs.
    transaction.execute(_DELETE_DEAD, name=options.key)
    place = _place(options, ticket, transaction)
    return place if renew(options, owner, place, transaction) else None


def renew(
    options: LockOptions, owner: Owner, place: QueuePlace, transaction: Transaction
) -> bool:
    """Give a claim its whole lease again; return whether it is still there."""
    row = _row(options, owner, place)
    return bool(transaction.execute(_RENEW, **row, **_texts(owner)))


def release(
    options: LockOptions, owner: Owner, ticket: int, transaction: Transaction
) -> None:
    """Remove a claim, if it is there. `ticket` is 0 if its join was not answered."""
    if not ticket:
        transaction.execute(_AWAIT_JOINS, name=options.key)
    transaction.execute(_DELETE, name=options.key, **_texts(owner))
    transaction.notify(FREED, options.key)


def size_differs(options: LockOptions, size: int) -> SizeDiffers:
    """Return the error for a semaphore that is in use with another size."""
    return SizeDiffers(
        f"{options} is in use with size {size}, not {options.size}; give it the same size "
        f"everywhere, or pass previous_size={size} to change the size"
    )


def _place(options: LockOptions, ticket: int, transaction: Transaction) -> QueuePlace:
    [(ahead,)] = transaction.execute(_AHEAD, name=options.key, ticket=ticket)
    if ahead + options.weight <= options.size:
        return QueuePlace(ticket, is_granted=True)
    return _behind(options, ticket, transaction)


def _behind(options: LockOptions, ticket: int, transaction: Transaction) -> QueuePlace:
    """Return a position that is not granted, and make sure earlier claims can expire."""
    shortened = transaction.execute(_SHORTEN, name=options.key)
    return QueuePlace(ticket, is_granted=False, clock_went_back=bool(shortened))


def _row(options: LockOptions, owner: Owner, place: QueuePlace) -> dict[str, object]:
    return {
        "name": options.key,
        "ticket": place.ticket,
        "owner": owner.text(is_waiting=not place.is_granted),
        "ttl": round((options.ttl if place.is_granted else options.waiter_ttl) * 1e6),
    }


def _texts(owner: Owner) -> dict[str, str]:
    return {
        "holder": owner.text(is_waiting=False),
        "waiter": owner.text(is_waiting=True),
    }


def _next_token(name: str, size: int, transaction: Transaction) -> tuple[int, int]:
    """Return a lock's next token and its stored size, which is `size` for a new lock.

    The tokens of a lock only grow. Each is at least the store's clock in microseconds, so
    they go on growing after the sweep has removed the row of an unused lock.
    """
    [(token, stored)] = transaction.execute(_DRAW, name=name, size=size)
    return token, stored
