"""The arguments, options and help of the command `limits`."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from clusterkit.node.commands.paging import PAGE_OPTIONS, PREFIX
from clusterkit.node.commands.specs.command import Action, Argument, Command, Kind, View
from clusterkit.node.commands.specs.list_options import AFTER_HELP, action_argument

_LIMIT: Final = Argument(name="name", kind=Kind.LIMIT, help="The limit.")

LIMITS: Final = Command(
    name="limits",
    help="Show how many steps run and wait under each limit.",
    data='`{"action", "limits", "after"}`; `limits` is a list of `{"name", "concurrency", '
    '"rate", "span", "per_key", "per_host", "waiting", "running", "oldest", "stalled"}`; '
    "`rate` counts the starts in `span` seconds, and a missing cap is `null`; `oldest` is "
    "the longest wait in seconds, and `stalled` the seconds in which no waiting step has "
    f'started although the rate allowed it; {AFTER_HELP}. For `show` `{{"action", "limits", '
    '"keys", "holders", "more", "refused"}`; `keys` is a list of `{"limit_key", "host", '
    '"waiting", "running", "first"}`, with a `host` only under `per_host`; `holders` are '
    "steps, and `first` is the next step of that key, or `null`; a step is "
    '`{"kind", "key", "id", "step", "limit_key", "state", "node", "age"}`, with the `id` of '
    "its task, and the seconds since it asked; its `state` is `waiting`, `offered` or "
    "`running`; `more` says whether `--limit` has cut a list; `refused` is as for `reminders`",
    example=("limits", "smtp  20 of 20  1350  2 min  0 s  5 per key"),
    arguments=(action_argument("show"), replace(_LIMIT, times="perhaps")),
    actions={
        "list": Action(
            "List the limits that are in use, in the order of their names.",
            takes=("after",),
            only_reads=True,
        ),
        "show": Action(
            "Show the keys with the longest queues, and the steps that have a slot.",
            "smtp",
            "`--prefix` chooses keys. A node with `show_values` off hides the keys. "
            "Middleware sees `inspect:tasks` for the entity of each step.",
            (_LIMIT,),
            only_reads=True,
        ),
    },
    options=(PREFIX, *PAGE_OPTIONS),
    details="It reads the store of the connected node. A slot that is offered to a step "
    "counts as running.",
    view=View.LIMITS,
    timed=True,
)
