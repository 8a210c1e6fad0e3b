"""Limits as operators see them. No query reads the backlog, or takes a lock.

The map of a limit has its `name`, its `Numbers` with None for no cap, and these figures.
Times are seconds.

- `waiting`, `running`: The steps without a slot, and those that hold or are offered one.
- `oldest`: The longest wait of a step.
- `stalled`: For how long no step has got a slot, while one waited and the rate had room.
  `oldest` cannot tell that: it grows just as fast while a long queue moves.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from clusterkit.store.limits.rule import starts_left
from clusterkit.store.limits.statements import LIMIT_COLUMNS, parse_limit
from clusterkit.store.schema import exists

if TYPE_CHECKING:
    from clusterkit.store.engine import Row, Transaction

LONGEST: Final = 100
SLOWEST: Final = 10
"""`busiest` returns so many of the longest queues, and of those that have moved least recently."""

_HIGHEST: Final = "\U0010ffff" * 33  # above the rest of any name or key

# A step whose offers are never delivered still waits.
_LIMITS: Final = f"""select {{wall}}, coalesce(
  (select since from ck_wait where name = chosen.name and state = 'waiting' order by since limit 1),
  (select min(since) from ck_wait where name = chosen.name and expires > 0 and state = 'offered')
), {", ".join(LIMIT_COLUMNS)} from (select * from ck_limit <choice> limit :count) chosen order by name"""  # noqa: S608
_BY_NAME: Final = "where name >= :low and name <= :high order by name"
_BY_LENGTH: Final = "order by waiting desc, running desc, name"
_BY_MOVE: Final = "where waiting > 0 order by moved + span, name"

_STEP: Final = "kind, key, task, step, wait.limit_key, state, node, {wall} - since"
_KEYS: Final = f"""select line.limit_key, line.host, waiting, running, {_STEP} from (
  select * from ck_limit_line where name = :name and limit_key >= :low and limit_key <= :high
  order by waiting desc, running desc, limit_key, host limit :count
) line left join <first> order by waiting desc, running desc, line.limit_key, line.host"""  # noqa: S608
_FRONT: Final = """where name = line.name and limit_key = line.limit_key and host = line.host
and expires = 0 and ticket >= line.head order by ticket limit 1"""
_FIRST: Final = {
    "postgresql": f"lateral (select * from ck_wait {_FRONT}) wait on true",  # noqa: S608
    "sqlite": f"""ck_wait wait on (kind, key, task, step, wait.name, holder)
    = (select kind, key, task, step, name, holder from ck_wait {_FRONT})""",  # noqa: S608
}
_HOLDERS: Final = f"""select {_STEP} from ck_wait wait where name = :name and expires > 0
and limit_key >= :low and limit_key <= :high order by since, ticket limit :count"""  # noqa: S608
_STATES: Final = {"delivered": "offered", "held": "running", "started": "running"}


class Details(NamedTuple):
    """A limit, its longest lines, and the oldest of the steps that have a slot."""

    limit: dict[str, Any]
    keys: list[dict[str, Any]]
    holders: list[dict[str, Any]]


def page(
    prefix: str, last: str, count: int, transaction: Transaction
) -> list[dict[str, Any]]:
    """Return the limits with a prefix whose names come after `last`."""
    if not exists(transaction, "limit"):
        return []
    low = max(prefix, f"{last}\x01")
    return _limits(transaction, _BY_NAME, count, low=low, high=prefix + _HIGHEST)


def busiest(transaction: Transaction) -> list[dict[str, Any]]:
    """Return the limits for metrics. A short queue that has stalled is among them."""
    found = _limits(transaction, _BY_LENGTH, LONGEST)
    if len(found) == LONGEST:
        found += _limits(transaction, _BY_MOVE, SLOWEST)
    return [*{limit["name"]: limit for limit in found}.values()]


def details(
    name: str, prefix: str, count: int, transaction: Transaction
) -> Details | None:
    """Return a limit with the keys that have a prefix; None if it is not in use."""
    found = page(name, "", 1, transaction)
    if not found or found[0]["name"] != name:
        return None
    values = {"name": name, "low": prefix, "high": prefix + _HIGHEST, "count": count}
    query = _KEYS.replace("<first>", _FIRST[transaction.dialect.engine])
    keys = [
        dict(zip(("limit_key", "host", "waiting", "running"), row[:4], strict=True))
        | {"first": row[4] and _step(row[4:])}
        for row in transaction.execute_by_index(query, **values)
    ]
    holders = transaction.execute_by_index(_HOLDERS, **values)
    return Details(found[0], keys, [*map(_step, holders)])


def _limits(
    transaction: Transaction, choice: str, count: int, **values: str
) -> list[dict[str, Any]]:
    query = _LIMITS.replace("<choice>", choice)
    return [*map(_limit, transaction.execute_by_index(query, count=count, **values))]


def _limit(row: Row) -> dict[str, Any]:
    now, since, limit = row[0], row[1] or row[0], parse_limit(row[2:])
    numbers = limit.numbers
    is_rate_used_up = numbers.rate and starts_left(limit) <= 0
    due = limit.moved + (numbers.span if is_rate_used_up else 0)
    return {
        "name": limit.name,
        **{name: cap or None for name, cap in numbers._asdict().items()},
        "span": numbers.span / 1e6 or None,
        "waiting": limit.waiting,
        "running": limit.running,
        "oldest": _seconds(now - since),
        "stalled": _seconds(now - max(since, due)),
    }


def _step(row: Row) -> dict[str, Any]:
    names = "kind", "key", "id", "step", "limit_key", "state", "node", "age"
    step = dict(zip(names, row, strict=True))
    state = _STATES.get(step["state"], step["state"])
    return step | {"state": state, "age": _seconds(step["age"])}


def _seconds(microseconds: int) -> float:
    return round(max(microseconds, 0) / 1e6, 3)  # the store's clock may go back
