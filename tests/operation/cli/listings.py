"""The engines on which commands that list are tested, and readers of their answers."""

import re
from functools import partial

import pytest
import trio

from clusterkit import Middleware
from clusterkit.cli.parsing.command_table import COMMANDS
from clusterkit.errors import Rejected
from clusterkit.inspection.tasks import listing as task_list
from clusterkit.inspection.tasks.queries import TaskFilter

engines = pytest.mark.parametrize("engine", ["sqlite", "postgres", "pgbouncer"])


async def pages(client, name, *fields, **values):
    """Return these fields of all rows, which are read in pages of three."""
    rows, values = [], {**values, "limit": 3}
    while True:
        page = await client.ask(COMMANDS[name], values, 30)
        rows += [tuple(row[field] for field in fields) for row in page[name]]
        if page["after"] is None:
            return rows
        assert re.fullmatch(r"[\w%@:][\w%@:/.-]*", page["after"], re.ASCII)
        values["after"] = page["after"]


ENGINES = ["sqlite", "postgres"]
both = pytest.mark.parametrize("engine", ENGINES)


class Guard(Middleware):
    refused = None

    def incoming(self, message):
        if self.refused in (
            message.actor,
            message.event,
            message.kwargs.get("target", 0),
        ):
            raise Rejected("not for outsiders")


async def eventually(ask, holds=bool):
    with trio.fail_after(20):
        while not holds(found := await ask()):
            await trio.sleep(0.01)
    return found


async def stored_tasks(node):
    every = TaskFilter(None, None)
    work = partial(task_list.select, every, ("", "", 0), 100, str)
    return await node.store.database().read_in_background(work)


def cells(text):
    return [re.sub(" {2,}", "|", line) for line in text.splitlines()]
