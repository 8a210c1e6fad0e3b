"""Every release has to go on with the store that the first one with durable entities left.

`python -m tests.durable.test_kept_format FOLDER` writes such files for a new format.
"""

import shutil
import sys

from tests.durable.kept_stores import (
    KEPT,
    main,
    use_kept,
)
from tests.promises import Promise


@Promise("old-data-opens")
async def test_a_kept_file_works(sqlite_url):
    await use_kept(shutil.copy(KEPT / "store.db", sqlite_url))


@Promise("old-data-opens")
async def test_a_kept_dump_works(postgres):
    postgres.execute("drop schema if exists kept_durable cascade")
    postgres.execute((KEPT / "postgres.sql").read_text(encoding="utf-8"))
    await use_kept(f"{postgres.url()}&schema=kept_durable")


if __name__ == "__main__":
    main(sys.argv[1])
