"""The message that an actor receives when something that it monitors has stopped.

It is apart from `monitors` because each program with actors imports it, while only a
node needs the monitors.
"""

from __future__ import annotations

from clusterkit.frozen import frozen


@frozen
class Down:
    """Reports to `handle_info` that a monitored actor or node has stopped.

    Attributes:
        monitor: The number that `monitor` or `monitor_node` returned.
        target: The actor, as it was given to `monitor`, or the node, as `@name`.
        reason: For an actor: `normal`, `shutdown`, or the name of the exception that it
            crashed with; `noproc` if there was no such actor; `busy` if this node has
            too many monitors there; `noconnection` if the node is down, while the actor
            may still run. For a node: `noconnection`, or `restarted` if another process
            has its name now.
    """

    monitor: int
    target: str
    reason: str
