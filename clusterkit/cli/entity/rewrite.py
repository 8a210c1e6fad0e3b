"""`entity rewrite`: have the owners store each outdated row in today's form."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.cli.entity.pages import EntryPages, TablePages
from clusterkit.cli.entity.progress import Progress
from clusterkit.node.commands.specs.entity import BATCH

if TYPE_CHECKING:
    from clusterkit.cli.entity.invocation import Invocation


async def rewrite_rows(invocation: Invocation) -> None:
    """Go through all keys of the kind.

    Raises:
        Incomplete: Some rows could not be rewritten.
        ClusterError: The node has refused or failed.
    """
    outcomes, if_stopped = ("rewritten", "current"), "repeat the command for the rest"
    with Progress(invocation, outcomes, if_stopped) as progress:
        async for page in TablePages(progress):
            progress.add("current", page["current"])
            for start in range(0, len(page["keys"]), BATCH):
                keys = page["keys"][start : start + BATCH]
                results = await invocation.ask("rewrite", keys=keys)
                for key, (outcome, error) in zip(keys, results, strict=True):
                    if outcome:
                        progress.add(outcome)
                    else:
                        progress.fail_key(key, error)
            async for *_, part in EntryPages(progress, page):
                progress.add("entries", part["rewritten"])
    progress.report("the entries are stored anew" * bool(progress.counts["entries"]))
