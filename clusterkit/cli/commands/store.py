"""`cluster-cli store`: print the SQL for a store's tables, or check a store."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import trio

from clusterkit.actors.durable import indexes_of
from clusterkit.actors.logs import logs_of
from clusterkit.actors.runner import class_of
from clusterkit.cli.errors import UsageError
from clusterkit.cli.output.printer import OK, result_line
from clusterkit.cli.run.actors import load_entity_classes, look_here_first
from clusterkit.cli.run.settings import run_settings
from clusterkit.store.dialect import Dialect
from clusterkit.store.location import parse_location
from clusterkit.store.search.indexes import StoredIndex, index_script
from clusterkit.store.setup.check import check
from clusterkit.store.setup.migrations import MIGRATIONS
from clusterkit.store.setup.preparation import script

if TYPE_CHECKING:
    from collections.abc import Mapping

    from clusterkit.cli.output.printer import Output
    from clusterkit.cli.parsing.parser import Request


def carry_out_store(request: Request, output: Output) -> int:
    """Execute `store sql` or `store check`; return the exit status.

    Raises:
        ConfigError: There are mistakes in the settings.
        UsageError: `check` was given no store, or a class.
        StoreError: A node could not start with the store.
    """
    values = dict(request.values)
    if "store" in values:  # here, so that an error names no option that was not typed
        values["store"] = parse_location(values["store"])
    settings = run_settings(values, output.note)
    location = settings["store"]
    if values["action"] == "sql":
        location = location or parse_location("postgresql://")
        dialect = Dialect(location.engine, location.prefix, location.schema)
        sql = script(dialect)
        if values.get("entities"):  # those of a file of settings import nothing here
            sql += f"\n\n{_indexes(dialect, settings['entities'])}"
        # Also into a pipe, where psql reads it.
        output.text(result_line(sql) if request.options["json"] else sql)
        return OK
    if values.get("entities"):
        raise UsageError("--entity belongs to `store sql`; leave it out")
    if location is None:
        raise UsageError(
            "no store is set; give its path or URL, CLUSTERKIT_STORE, or --config"
        )
    look_here_first()  # for a password_function
    found = trio.run(check, location, settings["config.store_timeout"])
    for warning in found["warnings"]:
        output.note(warning)
    output.text(result_line(found) if output.as_json else _summary(found))
    return OK


def _summary(found: Mapping[str, Any]) -> str:
    tables = f"format {found['format']}, id {found['id']}"
    if found["id"] is None:
        tables = "no tables yet; the first node creates them"
    text = f"ok {found['store']}: {tables}"
    if found["durable"] is not None:
        text += f"\ndurable entities: format {found['durable']}"
    if (number := found["migration"]) is not None:
        text += (
            f"\nmigration: {number}; the latest of this release is {len(MIGRATIONS)}"
        )
        if number < len(MIGRATIONS):
            text += ", which a host runs when it needs it"
    if found["connections"] is not None:
        text += f"\n{_connections(**found['connections'])}"
    return text


def _indexes(dialect: Dialect, places: Mapping[str, str]) -> str:
    classes = {kind: class_of(f) for kind, f in load_entity_classes(places).items()}
    stored = [
        StoredIndex(kind, index)
        for kind, cls in classes.items()
        for index in indexes_of(cls)
    ]
    return index_script(dialect, stored, with_logs=any(map(logs_of, classes.values())))


def _connections(
    *, pooler: bool, limit: int, per_node: dict[str, int], nodes: dict[str, int]
) -> str:
    use = f"connections: a node has {per_node['idle']} at rest and {per_node['busy']} at most"
    if pooler:
        return (
            f"{use}; the pooler has to accept that many for each node, and may open "
            f"{limit} to the server"
        )
    return (
        f"{use}; the server allows {limit}, without a pooler enough for {nodes['idle']} "
        f"nodes at rest or {nodes['busy']} busy ones"
    )
