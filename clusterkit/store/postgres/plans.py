"""`Plans`: runs batch statements directly through libpq, and reuses plans for small batches.

Planning takes most of the server's time for a small batch. But a plan that was made for a
small table is slow for a large one, so a plan is kept only for a moment.

A reused plan saves two thirds of the server's time for a single save. A session behind a
pooler has no `Plans`, and runs all its statements through psycopg.

psycopg must not prepare any statement itself. If it did, it would deallocate all prepared
statements after a rollback, including those of this module.
"""

from __future__ import annotations

import time
from itertools import count
from math import inf
from typing import TYPE_CHECKING, Any, Final

import psycopg
from psycopg.adapt import Transformer
from psycopg.errors import error_from_result
from psycopg.pq import ConnStatus, ExecStatus, Format
from psycopg.waiting import Ready, Wait

from clusterkit.store.postgres.columns import statement_for

if TYPE_CHECKING:
    from psycopg.abc import PQGen
    from psycopg.pq.abc import PGresult

    from clusterkit.store.engine import Row

MAX_AGE: Final = 1.0
"""Seconds for which a plan is used."""

MAX_ROWS: Final = 64
"""Most rows of a batch that counts as small. The server's generic plan assumes about ten
rows."""

MAX_PREPARED: Final = 100
"""Most prepared statements of a session."""

_BINARY: Final = Format.BINARY.value
_SUCCESS: Final = (ExecStatus.TUPLES_OK.value, ExecStatus.COMMAND_OK.value)


class Plans:
    """Runs and prepares the statements of a session that has a backend to itself."""

    def __init__(self, session: psycopg.Connection[Row]) -> None:
        self._pgconn = session.pgconn
        self._loader = Transformer(session)
        self._names: dict[bytes, bytes] = {}
        self._numbers = count()
        self._used = self._renewed = -inf

    def run(
        self, text: str, columns: dict[str, Any], setup: bytes = b""
    ) -> PQGen[list[Row]]:
        """Run a statement and return its rows; yield each wait for the socket.

        The query `setup` runs before the statement, in the same round trip and transaction.
        """
        pgconn, is_prepared, name = self._pgconn, False, None
        size = max(map(len, columns.values()), default=0)
        if size <= MAX_ROWS:
            before, self._used = self._used, time.monotonic()
            # Prepare only if small batches come often. Otherwise the plan would be used
            # only once.
            is_prepared = self._used - before <= MAX_AGE
        statement = statement_for(text, is_one_row=size == 1, is_prepared=is_prepared)
        sql, _, formats = statement
        values = statement.values(columns)
        if is_prepared:
            if self._used - self._renewed > MAX_AGE:
                yield from self._command(b"discard plans")
                self._renewed = self._used
            name = self._names.get(sql) or (yield from self._prepare(sql))
        if setup:
            pgconn.enter_pipeline_mode()
            pgconn.send_query_params(setup, None)
        if name is None:
            pgconn.send_query_params(sql, values, None, formats, _BINARY)
        else:
            pgconn.send_query_prepared(name, values, formats, _BINARY)
        results = yield from self._end_pipeline() if setup else self._results()
        result = _last_or_raise(results)
        self._loader.set_pgresult(result)
        rows = self._loader.load_rows(0, result.ntuples, tuple)
        result.clear()
        return rows

    def _command(self, sql: bytes) -> PQGen[None]:
        self._pgconn.send_query(sql)
        _last_or_raise((yield from self._results()))

    def _prepare(self, sql: bytes) -> PQGen[bytes]:
        if len(self._names) >= MAX_PREPARED:
            self._names.clear()
            yield from self._command(b"deallocate all")
        name = b"clusterkit_%d" % next(self._numbers)
        self._pgconn.send_prepare(name, sql)
        _last_or_raise((yield from self._results()))
        self._names[sql] = name
        return name

    def _end_pipeline(self) -> PQGen[list[PGresult]]:
        self._pgconn.pipeline_sync()
        results: list[PGresult] = []
        while self._pgconn.status == ConnStatus.OK:
            results += yield from self._results()
            if results[-1].status == ExecStatus.PIPELINE_SYNC:
                self._pgconn.exit_pipeline_mode()
                return results[:-1]
        raise psycopg.OperationalError("the connection has ended")

    def _results(self) -> PQGen[list[PGresult]]:
        """Send the rest of a command, and read all of its answer.

        The server commits after it has sent the rows, so an error or a warning may still
        follow the rows.
        """
        pgconn = self._pgconn
        results: list[PGresult] = []
        while pgconn.flush():
            if (yield Wait.RW) & Ready.R:
                pgconn.consume_input()
        try:
            while True:
                while pgconn.is_busy():
                    yield Wait.R
                    pgconn.consume_input()
                if (result := pgconn.get_result()) is None:
                    return results
                results.append(result)
        except psycopg.OperationalError:
            if results:  # the server may have said why it ends the connection
                _last_or_raise(results)
            raise


def _last_or_raise(results: list[PGresult]) -> PGresult:
    """Return the last result, or raise the first error."""
    for result in results:
        if result.status not in _SUCCESS:
            raise error_from_result(result)
    return results[-1]
