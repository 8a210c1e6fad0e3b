"""What a load reads of an entity's tasks: their records and their steps."""

from __future__ import annotations

from typing import Final

from clusterkit.store.state.statements import LoadSubquery

PROGRESS: Final = {"state": str, "attempt": int, "unfinished": int, "crashes": int}
COLUMNS: Final = {"id": int, "name": str, "task_key": str, **PROGRESS, "data": bytes}
NAMES: Final = ", ".join(COLUMNS)
"""The columns of a record, after its kind and key."""

TASK_RECORDS: Final = LoadSubquery(
    COLUMNS,
    f"""select {NAMES} from ck_task
    where kind = wanted.kind and key = wanted.key and id >= 0""",  # noqa: S608
)
"""All task records of an entity, without the runs that wait in its queues."""

STEPS: Final = LoadSubquery(
    {"id": str, "data": bytes},
    """select id, data from ck_answer where kind = wanted.kind
    and key = wanted.key and id >= 's' and id < 't'""",
)
"""The steps of all tasks of an entity; see `step_rows`."""
