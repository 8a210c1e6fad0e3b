"""What the specs of `posts`, `tasks` and the other lists of the store share."""

from __future__ import annotations

from typing import Final

from clusterkit.node.commands.specs.command import Argument, Kind, Option

AFTER_HELP: Final = "`after` is the `--after` of the next page, or `null`"

OF: Final = Option(
    flags=("--of",),
    help="Only those of this kind, or of this entity.",
    kind=Kind.RECEIVER,
)


def action_argument(*words: str) -> Argument:
    """Return the argument that chooses `list`, or one of some other actions."""
    return Argument(
        name="action",
        kind=Kind.WORD,
        help="By default `list`.",
        times="perhaps",
        words=("list", *words),
    )
