"""The SQL by which a load reads stored answers, and a commit writes them.

The first letter of a row's `id` says what the row holds; see `store.answer_rows`.

`c` is a caller with its latest answers, `p` a page of further answers, and `k` an
idempotency key. In a load, `wanted` is the entity that is loaded. A load returns
expired rows too, since the store's clock may be ahead. In a commit, the table `given`
has the rows that the turns have added.
"""

from __future__ import annotations

from typing import Final

from clusterkit.store.state.statements import CommitStatement, LoadSubquery, given_ctids

KNOWN_KEYS: Final = 256
"""The most idempotency keys that a load returns."""

CALLERS: Final = LoadSubquery(
    {"id": str, "expires": int, "data": bytes},
    """select id, expires, data from ck_answer where kind = wanted.kind
    and key = wanted.key and id >= 'c' and id < 'd'""",
)
"""The answers of all callers."""

PAGES: Final = LoadSubquery(
    {"id": str, "expires": int},
    """select id, expires from ck_answer where kind = wanted.kind
    and key = wanted.key and id >= 'p' and id < 'q'""",
)
"""The pages of answers, without their data."""

KEYS: Final = LoadSubquery(
    {"id": str},
    f"""select id from ck_answer where kind = wanted.kind and key = wanted.key
    and id >= 'k' and id < 'l' limit {KNOWN_KEYS}""",  # noqa: S608
)
"""The ids of some idempotency keys."""

ANSWERED: Final = CommitStatement(
    "answered",
    {"id": str, "expires": int, "data": bytes},
    """insert into ck_answer (kind, key, id, expires, data)
    select kind, key, id, expires, data from given where true
    on conflict (kind, key, id) do update
    set expires = excluded.expires, data = excluded.data""",
    unique=1,
)
"""Writes a row of answers."""

FORGOTTEN: Final = CommitStatement(
    "forgotten",
    {"id": str},
    f"delete from ck_answer where {given_ctids('ck_answer', 'id')}",  # noqa: S608
    sqlite="delete from ck_answer where (kind, key, id) in (select kind, key, id from given)",
)
"""Removes a row of answers that the same commit does not write."""
