"""The arguments, options and help of the command `locks`."""

from __future__ import annotations

from typing import Final

from clusterkit.node.commands.paging import PAGE_OPTIONS, PREFIX
from clusterkit.node.commands.specs.command import Action, Command, View
from clusterkit.node.commands.specs.list_options import AFTER_HELP, action_argument

MAX_CLAIMS: Final = 20
"""Holders and waiters that `locks` names for one lock."""

LOCKS: Final = Command(
    name="locks",
    help="Show who holds and who waits for locks, semaphores and jobs.",
    data='`{"locks", "unanswered", "after"}`; `locks` is a list of `{"type", "name", "size", '
    '"holders", "waiters", "more", "waiting"}`; `type` is `job`, `lock` or `semaphore`, and only a '
    'semaphore has a `size`; `holders` and `waiters` are lists of `{"node", "token", '
    f'"shared", "remaining"}}`, together the first {MAX_CLAIMS}, and `more` counts the '
    "others; `waiting` counts all who wait, but only the first on the members in "
    f"`unanswered` and on nodes outside of the cluster; `remaining` is the seconds of the lease; {AFTER_HELP}",
    example=("locks", "report  lock  24.1 s  foo  bar"),
    arguments=(action_argument(),),
    actions={"list": Action("List the locks that are in use.", only_reads=True)},
    options=(PREFIX, *PAGE_OPTIONS),
    details="It reads the store of the connected node, and lists only what is in use. "
    "Of the waiters it names the first of each node, and asks the members for their number.",
    view=View.LOCKS,
)
