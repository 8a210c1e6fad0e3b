"""Which SQL counts as a write, and which ends a transaction."""

import pytest

from clusterkit.errors import ConfigError
from clusterkit.transactions.sql_text import is_write, refuse_end
from tests.promises import Promise


def test_a_keyword_in_a_text_a_name_or_a_lock_is_no_write():
    reads = (
        "select 'delete', \"update\", `into`, t.delete -- update",
        "select $a$; drop$a$, %(update)s for no key update",
        "(values (1)); show all",
        "copy (select 1) to stdout",
    )
    writes = (
        "select 1 into t",
        "with d as (delete from t) select 1",
        "select 'a'; drop table t",
        "copy t from stdin",
    )
    assert tuple(filter(is_write, reads + writes)) == writes


@Promise("sql-commits-once")
def test_only_the_end_of_the_whole_transaction_is_refused():
    for sql in ("rollback to part", "release part", "select 'commit'", "-- end"):
        refuse_end(sql)
    for verb, texts in {
        "commit": ("COMMIT", "-- now\n end work"),
        "roll back": ("abort", "/* to */ Rollback"),
    }.items():
        for sql in texts:
            with pytest.raises(ConfigError, match=f"must not {verb}"):
                refuse_end(sql)
