"""The rows of the commands that operate actors, and of those that list what they share."""

from __future__ import annotations

from typing import Final

from clusterkit.node.commands.specs.command import (
    Argument,
    Command,
    Option,
    View,
    WordKind,
)

ACTION_TIME: Final = 20.0
"""Seconds for which a node waits for the code of an actor, as `ordered_restart.PATIENCE`.
A tool does not import that module."""

ONE_MEMBER: Final = Argument(
    name="id",
    kind=WordKind.NODE,
    help="Another node, which the connected node asks. By default the connected node.",
    times="perhaps",
)
_ACTOR: Final = Argument(
    name="target",
    kind=WordKind.ACTOR,
    help="The actor's name. For an actor of another member write `name@node`.",
)
_WAITS: Final = (
    f"If that takes over {ACTION_TIME:g} s, the command fails and says where the actor "
    "waits, but the action goes on."
)


def _action(
    name: str, help: str, shown: str, details: str, *options: Option, waits: bool
) -> Command:
    return Command(
        name=name,
        handler=f"{name}_actor",  # `restart` is an attribute of each actor
        help=help,
        data='`{"action", "actor", "node", "state", "changed", "handlers"}`: the '
        "actor's state afterwards, whether it was not in that state already, and how many "
        "of its handlers are running",
        example=(f"{name} counter@bar", f"counter@bar {shown}"),
        arguments=(_ACTOR,),
        options=options,
        details=f"{details} Middleware sees a `call` with the event `inspect:{name}`.",
        changes="the actor",
        view=View.OUTCOME,
        names_user=True,
        extra_time=ACTION_TIME if waits else 0.0,
    )


ON_ACTORS: Final = {
    command.name: command
    for command in (
        _action(
            "start",
            "Start an actor again that has stopped, or was given up.",
            "has started",
            "It starts only a name in that node's `actors=` or `--actor`, with the class "
            f"and the arguments given there. It waits until `init` has returned. {_WAITS}",
            waits=True,
        ),
        _action(
            "stop",
            "Stop an actor after it has handled its queued messages.",
            "has stopped",
            "It works like `node.stop`: no supervisor restarts the actor, its node stays "
            "ready, and the services that it has advertised stay on offer. "
            "`start` brings it back only if it is in `actors=`. The command "
            f"waits until `terminate` has returned. {_WAITS}",
            Option(
                flags=("-f", "--force"),
                help="Interrupt a handler that runs for another second, or an `init` "
                "or `terminate` that runs for another `drain_timeout`, by default 10 s. "
                "That is a crash, so the queued messages are lost, the actor is given up, "
                "and its services go down.",
            ),
            waits=True,
        ),
        _action(
            "restart",
            "Replace an actor's instance, even if a handler hangs.",
            "has restarted",
            "Running handlers get one second to return. Waiting calls fail, and the new "
            "instance gets the waiting casts. An interrupted message is not repeated, and the "
            "log shows it as a crash by `Interrupted`. `terminate` is interrupted after "
            "`drain_timeout`. The restart does not count towards `intensity`, but a "
            "supervisor's strategy applies, so siblings may restart. On trio, the command cannot "
            "interrupt a handler that catches its cancellation, or waits for a thread that it "
            "may not abandon. On asyncio, a handler that keeps swallowing its cancellation is "
            "left running beside the new instance. To bring back a supervisor's stopped child, "
            "restart the supervisor. For an entity, use `entity end`. "
            "A paused actor stays paused. The command "
            f"waits until `init` has returned. {_WAITS}",
            waits=True,
        ),
        _action(
            "pause",
            "Let an actor begin no further message until `resume`.",
            "is paused",
            "Messages wait in its mailbox, so calls may time out. Its running handlers "
            "and its tasks go on.",
            waits=False,
        ),
        _action(
            "resume",
            "Let a paused actor handle messages again.",
            "has resumed",
            "It begins with the messages that have waited.",
            waits=False,
        ),
    )
}

SHARED: Final = (
    Command(
        name="services",
        help="Show the providers of each service, and the needed services that have none.",
        data='a list of `{"name", "node", "info"}`; `node` is null for a service that '
        "the node needs and misses",
        example=("services", 'search  bar  {"port": 9200}'),
        arguments=(ONE_MEMBER,),
        details="A provider appears once the node's `setup` hooks have run for it. A "
        "node with `show_values` off hides the infos.",
        view=View.SERVICES,
    ),
    Command(
        name="channels",
        help="Show which members have joined which channels.",
        data='a list of `{"pattern", "nodes", "waiting", "dropped"}`; the last two count '
        "the messages of the node's present subscriptions",
        example=("channels", "orders.*  0  0  bar, foo"),
        arguments=(ONE_MEMBER,),
        details="A client's subscription counts as one of the member that serves it. "
        "WAITING and DROPPED are those of the node that answers.",
        view=View.CHANNELS,
    ),
    Command(
        name="masters",
        help="Show the masters, and the other candidates.",
        data='a list of `{"node", "master", "epoch", "weight", "eligible", "required"}`, '
        "the masters first; `epoch` is the counter of the candidate's epoch, or null",
        example=("masters", "bar  master  1767225600000  1  1"),
        arguments=(ONE_MEMBER,),
        details="In a partition, each side has masters of its own.",
        view=View.MASTERS,
    ),
)
