"""Reads the lists of `tasks` page by page, so that no request holds the node."""

from __future__ import annotations

from contextlib import closing
from math import inf
from typing import TYPE_CHECKING, Any

from clusterkit.cli.output.progress_line import ProgressLine
from clusterkit.inspection.tasks import groups as lists
from clusterkit.node.commands.paging import cursor, limit_in, page_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    Ask = Callable[[dict[str, Any]], Awaitable[Any]]


class TaskPages:
    """The tasks that the options of one command choose.

    Attributes:
        refused: What the pages have left out so far.
        unanswered: The hosts that have not said what their tasks do.
    """

    def __init__(self, ask: Ask, values: dict[str, Any]) -> None:
        self.refused: list[dict[str, str]] = []
        self.unanswered: set[str] = set()
        self._ask = ask
        self._values = values

    async def groups(self) -> dict[str, Any]:
        """Return the result of `tasks groups`."""
        values, groups, cut = self._values, lists.Groups(), set()
        sources: tuple[str, ...] = lists.SOURCES
        if values.get("failed"):
            sources = *lists.lists_with(lists.FAILING), lists.ENDED
        elif values.get("active"):
            sources = (lists.ACTIVE,)
        for source in sources:
            most = inf if values.get("all") else lists.SAMPLE.get(source, inf)
            if await self.read(source, groups.add, most):
                cut.add(source)
        return {
            "action": "groups",
            "groups": groups.rows(cut),
            "more": bool(cut),
            "all": "all" in values,
            **self._gaps(),
        }

    async def page_of_group(self) -> dict[str, Any]:
        """Return the result of `tasks list --group`."""
        source, limit = lists.list_of(self._values["group"]), limit_in(self._values)
        found: list[dict[str, Any]] = []
        for each in lists.lists_with(source):
            await self.read(each, found.extend, limit + 1)
        by_place = {(task["key"], task["id"]): task for task in found}
        found = [by_place[place] for place in sorted(by_place)]
        name, mark = ("outcomes", source) if source == lists.ENDED else ("tasks", "")
        rows, after = page_of(
            found, limit, lambda t: cursor(t["kind"], t["key"], f"{mark}{t['id']}")
        )
        return {
            "action": "list",
            "tasks": [],
            name: rows,
            "after": after,
        } | self._gaps()

    async def read(
        self,
        source: str,
        take: Callable[[list[dict[str, Any]]], None],
        most: float = inf,
    ) -> bool:
        """Pass on the chosen rows of a list; return whether it has stopped after `most`."""
        request = self._values | {"action": "list", "limit": lists.PAGE}
        group, is_ended, count = request.pop("group", None), source == lists.ENDED, 0
        # The node takes only one of the two flags, so `failed` is applied here, too.
        wanted = (
            (lists.FAILING, lists.ENDED) if request.get("failed") else lists.SOURCES
        )
        if source == lists.ACTIVE and not request.get("active"):
            request.pop("failed", None)
        if is_ended or (
            source != lists.WAITING and not (group and request.get("active"))
        ):
            request["active" if source == lists.ACTIVE else "failed"] = True
        if is_ended:
            request.setdefault("after", cursor("", "", f"{lists.ENDED}0"))
        with closing(ProgressLine()) as line:
            while count < most:
                page = await self._ask(request)
                self.refused += [r for r in page["refused"] if r not in self.refused]
                self.unanswered.update(page["unanswered"])
                rows = page["outcomes" if is_ended else "tasks"]
                rows = [row for row in rows if row["group"][0] in wanted]
                take(rows := [row for row in rows if group in (None, row["group"])])
                count += len(rows)
                request["after"] = after = page["after"]
                if not after or (
                    after.split("/")[2][0] == lists.ENDED and not is_ended
                ):
                    return False
                line.show(f"{count:,} tasks found")
        return True

    def _gaps(self) -> dict[str, Any]:
        return {"refused": self.refused, "unanswered": sorted(self.unanswered)}
