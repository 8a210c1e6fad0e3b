"""The tables that the backup of "Backups and failovers" selects."""

import re
import subprocess
from pathlib import Path

from clusterkit.store.dialect import Dialect
from clusterkit.store.setup.preparation import script

PAGE = Path(__file__).parents[2] / "docs" / "how-to" / "backups.md"


def documented_pattern():
    """Return the page's pattern for `pg_dump --table`, without its schema."""
    page = PAGE.read_text("utf-8")
    [pipeline] = re.findall(r'tables="\$\(cluster-cli store sql \S+ \| (.*)\)"', page)
    [pattern] = re.findall(r'pg_dump .*--table "\*(.*)"', page)
    sql = script(Dialect("postgresql", "ck_"))
    tables = subprocess.check_output(["sh", "-c", pipeline], input=sql, text=True)
    return pattern.replace("$tables", tables.strip())
