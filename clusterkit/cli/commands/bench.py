"""`cluster-cli bench`: have the node measure each part, and collect the results."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterkit.cli.output.bench_picture import TITLES
from clusterkit.node.commands.bench import PARTS, SECONDS, checked_seconds

if TYPE_CHECKING:
    from collections.abc import Mapping

    from clusterkit.cli.client import Client
    from clusterkit.cli.output.printer import Output


async def bench(
    values: Mapping[str, Any], client: Client, timeout: float, output: Output
) -> dict[str, Any]:
    """Have the node measure each part, and note on a terminal which one it measures.

    Args:
        values: The arguments and options of the command.
        client: The connection to the node.
        timeout: Seconds for an answer, beyond the time that the part takes.
        output: Prints the notes; without a terminal there are none.

    Returns:
        The measurements by part, and the names of both nodes.

    Raises:
        ClusterError: A part was refused or failed. Parts measured before are not
            reported, since the conditions were not what they seemed.
    """
    seconds = checked_seconds(values.get("seconds", SECONDS)) / len(PARTS)
    result: dict[str, Any] = {}
    for part in PARTS:
        if not output.as_json:
            output.note(f"measuring: {TITLES[part]}, {seconds:.3g} s …")
        asked = {**values, "part": part}
        measured = await client.call("bench", asked, seconds + timeout)
        result |= {key: measured.pop(key) for key in ("from", "to")}
        result[part] = measured
    return result
