"""`entity list`, `entity find` and `entity show`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, ClassVar, Final

from clusterkit.cli.entity.document import indented
from clusterkit.cli.entity.row_lines import ROUNDED, has_big_integer
from clusterkit.cli.output.printer import result_line
from clusterkit.cli.output.tables import NOTHING, Style, table
from clusterkit.errors import ClusterError
from clusterkit.node.commands.specs.entity import ACTIONS
from clusterkit.text.escapes import escaped
from clusterkit.values.rows.json_text import plain_of

if TYPE_CHECKING:
    from clusterkit.cli.entity.invocation import Invocation

_HEADERS: Final = ("KEY", "REVISION", "BYTES")


class NotStored(ClusterError):
    """The store has no value for an entity."""

    code: ClassVar[str] = "not_stored"


async def list_keys(invocation: Invocation) -> None:
    """Print a page of keys."""
    values, output = invocation.values, invocation.output
    names = "where", *ACTIONS[values["action"]].takes
    given = {name: values[name] for name in names if name in values}
    page = await invocation.ask(values["action"], **given)
    if output.as_json or not page["keys"]:
        which = f" with {page['where']}" if "where" in page else ""
        invocation.report(page, f"no keys{which}")
        return
    rows = [
        [escaped(row["key"]), str(row["revision"]), str(row["bytes"])]
        for row in page["keys"]
    ]
    output.text(table(_HEADERS, rows, Style(width=output.width), numbers=_HEADERS[1:]))
    if page["after"] is not None:
        key = page["after"]
        words = [f"--after={key}"] if key.startswith("-") else ["--after", key]
        output.text(f"\nthere are more; add {' '.join(map(invocation.quoted, words))}")


async def show(invocation: Invocation) -> None:
    """Print a stored state: whole as JSON, and cut on a terminal."""
    output = invocation.output
    row = await stored_row(invocation, "show", whole=output.as_json)
    if output.as_json:
        output.line(line := result_line(row))
        if has_big_integer(line):
            output.note(f"{invocation.name}: {ROUNDED}")
        return
    version = NOTHING if row["version"] is None else row["version"]
    output.line(
        f"{row['entity']} on {row['node']}: revision {row['revision']}, version {version}, "
        f"{row['bytes']:,} bytes"
    )
    if row["error"]:
        output.line(f"it cannot be loaded: {row['error']}")
    output.text(indented(row["state"]))
    if row["is_cut"] and row["version"]:
        output.line("long values are cut; add --json for all")


async def stored_row(
    invocation: Invocation, action: str, *, whole: bool
) -> dict[str, Any]:
    """Return the row of an entity, with masks for its secrets.

    Args:
        invocation: Names the entity.
        action: `show` or `edit`, for middleware.
        whole: Whether long values stay as they are.

    Raises:
        NotStored: There is none.
    """
    row = await invocation.ask("show", whole=whole, is_for_edit=action == "edit")
    if not row["revision"]:
        remedy = f"`entity list {invocation.name.partition('/')[0]}` shows the keys"
        if action == "edit":
            remedy += "; to add one, name a file with its state, and add --revision 0"
        raise NotStored(f"no state is stored for {invocation.name}; {remedy}")
    return {**row, "state": plain_of(row["state"])}
