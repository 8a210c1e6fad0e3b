"""The format of the rows of `ck_answer`, and which of them stay when an entity is erased.

The first letter of a row's `id` says what it holds: `c` the recent answers of one caller,
`p` a page of further answers of one caller, and `k` the answer for an idempotency key.
The letter `s` stands for a step of a task; see `tasks`.

A caller that has not received its answer repeats its call. If the entity had forgotten the
call, the handler would run a second time. So erasing an entity keeps the sequence numbers
of the calls that may still be repeated, and replaces their answers with an error. The rows
that are kept expire as usual.
"""

from __future__ import annotations

from functools import partial
from struct import Struct
from typing import TYPE_CHECKING, Final

from clusterkit.errors import RemoteFault
from clusterkit.values.packed.headers import pack, unpack
from clusterkit.values.undecodable import UNDECODABLE
from clusterkit.wire import messages as m
from clusterkit.wire.durable_call import CALLER_BYTES

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.store.engine import Row, Transaction

DIGEST_BYTES: Final = 16

FIRST_CALL: Final = Struct(f">{DIGEST_BYTES}s{CALLER_BYTES}sQ")
"""The fields that precede the answer in the row of an idempotency key: a digest, the
caller, and the call's number."""

_DAY: Final = 86_400_000_000

KEY_LIFE: Final = _DAY
"""Microseconds for which an idempotency key is kept after its first call has ended."""

TASK_KEY_LIFE: Final = 30 * _DAY
"""Microseconds for which an idempotency key that a durable task sends is kept after its
last call. This must be well over twice `KEY_LIFE`, because `_CALL_ENDED_BY` tells the two
kinds of keys apart by their expiry time."""

MARGIN: Final = 10_000_000
"""Microseconds for which a caller's row is kept after its last call has ended. The margin
is needed because a load reads the clock a moment before it reads the rows."""

_ERASED: Final = pack(
    [m.FAULT, 0, RemoteFault.code, [UNDECODABLE, "it was deleted with its entity"]]
)

_CALL_ENDED_BY: Final = f"""expires - case when expires > <now> + {2 * KEY_LIFE}
  then {TASK_KEY_LIFE} else {KEY_LIFE} end + {MARGIN}"""
"""In SQL, a time by which the call that wrote an idempotency key's row has ended."""

_BY_STORE: Final = _CALL_ENDED_BY.replace("<now>", "{wall}")
_BY_HOST: Final = _CALL_ENDED_BY.replace("<now>", "cast(:now as bigint)")

# This statement returns `data` only for the calls that may still be repeated, according to
# either the store's clock or the host's.
_REMOVE: Final = f"""
delete from ck_answer where kind = :kind and key = :key returning id, case
  when id < 'k' or id >= 'l' then expires
  when {_BY_STORE} > {{wall}} then {_BY_STORE} else {_BY_HOST} end, case
  when id >= 's' and id < 't' then null
  when id < 'k' or id >= 'l' then case when expires > {{wall}} or expires > :now then data end
  when {_BY_STORE} > {{wall}} or {_BY_HOST} > :now
  then substr(data, 1, {FIRST_CALL.size}) end"""  # noqa: S608

_INTO: Final = "insert into ck_answer (kind, key, id, expires, data) "
_INSERT: Final = _INTO + "values (:kind, :key, :id, :expires, :data)"
_INSERT_ALL: Final = f"""{_INTO}
select :kind, :key, * from unnest(:ids::text[], :ends::bigint[], :data::bytea[])"""  # noqa: S608


def page_id(caller: bytes, numbers: Iterable[int]) -> str:
    """Return the id of the page that has a caller's answers to the calls with these numbers."""
    listed = list(numbers)
    return f"p{caller.hex()}.{min(listed)}.{max(listed)}"


def erase_answers(kind: str, key: str, now: int, transaction: Transaction) -> int:
    """Delete an entity's steps and the content of its answers.

    Return the number of answer rows that were deleted or changed.

    `now` is the host's time. A call counts as ended only if it has ended by both the host's
    clock and the store's clock.
    """
    removed = transaction.execute(_REMOVE, kind=kind, key=key, now=now)
    kept = _without_content([row for row in removed if row[2] is not None])
    execute = partial(transaction.execute, kind=kind, key=key)
    if transaction.dialect.engine == "sqlite":
        for id_, expires, data in kept:
            execute(_INSERT, id=id_, expires=expires, data=data)
    elif kept:  # a round trip for each caller could outlast `store_timeout`
        ids, ends, contents = zip(*kept, strict=True)
        execute(_INSERT_ALL, ids=ids, ends=ends, data=contents)
    return len({row for row in removed if row[0][0] != "s"}.difference(kept))


def _without_content(rows: list[Row]) -> list[Row]:
    """Return replacements for these rows, with an error in place of each answer.

    Calls that were stored under idempotency keys move to one page for each caller.
    """
    kept: list[Row] = []
    known: set[tuple[str, int]] = set()  # each call may appear in only one row
    for id_, expires, data in rows:
        if id_[0] != "k":
            lowest, answers, *_ = unpack(data) if id_[0] == "c" else (0, unpack(data))
            known.update((id_[1:].partition(".")[0], number) for number in answers)
            answers = dict.fromkeys(answers, _ERASED)
            content = (lowest, answers) if id_[0] == "c" else answers
            kept.append((id_, expires, pack(content)))
    pages: dict[bytes, dict[int, bytes]] = {}
    ends: dict[bytes, int] = {}
    for id_, expires, data in rows:
        if id_[0] == "k":
            _, caller, number = FIRST_CALL.unpack_from(data)
            if (caller.hex(), number) not in known:
                pages.setdefault(caller, {})[number] = _ERASED
                ends[caller] = max(ends.get(caller, 0), expires)
    return kept + [(page_id(c, page), ends[c], pack(page)) for c, page in pages.items()]
