"""A PostgreSQL store without a node, on which a test interleaves sessions by hand."""

from contextlib import ExitStack, contextmanager

import pytest

from clusterkit.store.dialect import Dialect
from clusterkit.store.engine import Transaction
from clusterkit.store.setup.preparation import script
from clusterkit.store.setup.schema import ADDITIONS

ENTRIES = """select sum(pg_stat_get_xact_tuples_returned(oid)) from pg_class
where relnamespace = cast('{schema}' as regnamespace)"""


class Store:
    def __init__(self, postgres, stack):
        self._postgres, self._stack = postgres, stack
        self._dialect = Dialect("postgresql", "ck_", postgres.fresh_name())
        postgres.execute(script(self._dialect))
        execute = self.session().execute
        for table in ("reminder", *(t for one in ADDITIONS for t in one.tables)):
            execute(f"alter table ck_{table} set (autovacuum_enabled = off)")

    def session(self):
        """Return a session that commits each statement, and reads by index."""
        connection = self._stack.enter_context(self._postgres.connect())
        connection.prepare_threshold = None
        for setting in ("enable_seqscan", "enable_bitmapscan", "jit"):
            connection.execute(f"set {setting} = off")

        def execute(text, given):
            lists = {n: [*v] for n, v in given.items() if isinstance(v, tuple)}
            cursor = connection.execute(text, given | lists)
            return cursor.fetchall() if cursor.description else []

        return Transaction(self._dialect, execute)

    def begin(self):
        """Return an open transaction, for which the server keeps all deleted rows."""
        session = self.session()
        session.execute("begin")
        session.execute("select txid_current()")
        return session

    @contextmanager
    def index_entries(self, session):
        """Yield a list that gets the number of entries that the block reads, also dead ones."""
        counts = []
        session.execute("begin")
        [(before,)] = session.execute(ENTRIES)
        yield counts
        counts.append(session.execute(ENTRIES)[0][0] - before)
        session.execute("commit")


@pytest.fixture
def store(postgres):
    with ExitStack() as stack:
        yield Store(postgres, stack)
