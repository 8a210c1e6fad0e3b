"""What happens to every command: authorisation, checks, audit log, errors.

Only tools may send commands. The handshake has established whether the other end of a
connection is a tool or a member, so nothing in a message can change that.
"""

from __future__ import annotations

import logging
from functools import wraps
from typing import TYPE_CHECKING, Any, ClassVar, Concatenate, Final, ParamSpec, TypeVar

from clusterkit.actors.handlers import CallHandler
from clusterkit.actors.metadata import received
from clusterkit.actors.middleware import Message
from clusterkit.actors.server import GenServer
from clusterkit.cluster.reserved_names import COMMAND, INSPECT
from clusterkit.errors import CallTimeout, ClusterError, Rejected
from clusterkit.node.commands.specs.actors import ON_ACTORS
from clusterkit.node.commands.specs.listings import LISTINGS
from clusterkit.node.commands.specs.table import COMMANDS
from clusterkit.runtime.drop_counts import MAX_TEXT
from clusterkit.runtime.faults import text_of
from clusterkit.runtime.local_peer import LocalPeer
from clusterkit.structured_logging import log
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Mapping

    from clusterkit.config import Policy
    from clusterkit.net.peer import Peer

P = ParamSpec("P")
R = TypeVar("R")

logger = logging.getLogger("clusterkit.cluster")

_BY_HANDLER: Final = {row.handler: row for row in COMMANDS.values()}


# Keep this class out of the modules that `import clusterkit` loads. If two error classes
# have the same code, the one defined first is used, and a program may have its own class
# with the code `forbidden`.
class Forbidden(Rejected):
    """The node does not take this command from this sender, or its settings forbid it."""

    code = "forbidden"


class CommandRefused(Rejected):
    """A command failed; the arguments are the error's text and an exit status.

    The code is that of the original error. The exit status travels along because it
    does not follow from the code: an application can give its own `Rejected` any code.
    """

    def __init__(self, code: str, text: str, exit_status: int) -> None:
        super().__init__(text, exit_status)
        self.code = code  # type: ignore[misc]


def command(
    function: Callable[Concatenate[Any, P], Coroutine[Any, Any, R]],
) -> CallHandler[Any, P, R]:
    """Make a method the handler of the command whose row names it.

    Commands run concurrently, so one that waits for a distant node delays no other.
    Each `ClusterError` or `ValueError` becomes a `CommandRefused`, and the actor keeps
    running.
    """

    @wraps(function)
    async def answer(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> R:
        tool, row = self.tool(), _BY_HANDLER[function.__name__]
        try:
            row.check(args, kwargs)
            self.ask_guards_of_call(row.name, kwargs)
            self.log_command(row.name, tool, kwargs)
            value = await function(self, *args, **kwargs)
            self.check_answer(value, tool)
        except (ClusterError, ValueError) as error:
            raise _refusal(error) from error
        return value

    return CallHandler(answer, concurrent=True)


class CommandDispatcher(GenServer):
    """The base of `CommandServer`, with the steps that `command` takes."""

    mailbox_policy: ClassVar[Policy | None] = "wait"  # whatever the node's policy is

    async def handle_call(
        self, event: str, args: list[Any], kwargs: dict[str, Any]
    ) -> Any:
        """Refuse an event that is not in the command table."""
        self.tool()
        return await super().handle_call(event, args, kwargs)

    def tool(self) -> Peer:
        """Return the tool that sent the current call.

        Raises:
            Forbidden: A node sent it, perhaps this one.
        """
        origin = self.caller.origin
        if isinstance(origin, LocalPeer) or origin.role != "client":
            raise Forbidden(
                "only tools may send commands to a node, not its peers or actors"
            )
        return origin

    def ask_guards_of_call(self, name: str, values: Mapping[str, Any]) -> None:
        """Show a command that reads or changes state to guards as a `call` too.

        A guard may keep tools from state by refusing `call` and `cast`, or some of their
        targets. Such a guard does not know the commands that later releases add.

        Raises:
            Rejected: A guard refuses that call.
        """
        runtime, origin = self._clusterkit_process.runtime, self.caller.origin
        if (stands_for := _as_call(name, values)) is None:
            return
        target, action = stands_for
        call = {"target": target, "event": f"{INSPECT}:{action}", "args": []}
        message = Message(
            "call",
            COMMAND,
            "call",
            (),
            {**call, "timeout": values.get("timeout")},
            received(dict(self.caller.metadata)),
            runtime.name,
            origin.name,
            runtime.middleware.role_of(origin),
            type(self),
            is_known=True,
        )
        with runtime.middleware.around_guards(message):
            pass

    def check_answer(self, value: object, tool: Peer) -> None:
        """Check that an answer can be encoded and is not too long for the tool.

        Otherwise it would fail when it is sent, and count as a crash of the actor.

        Raises:
            EncodeError: It cannot be encoded.
            MessageTooLarge: It is too long.
        """
        self.node.kernel.codec.encode([m.REPLY, 0, value], tool.max_message)

    def log_command(self, name: str, tool: Peer, values: Mapping[str, Any]) -> None:
        """Log a command that changes something, without its arguments.

        The log line names the actor, and for `call` and `cast` the handler.
        """
        only_lists = name in LISTINGS and values.get("action") in (None, "list", "show")
        if only_lists or name == "entity" or not COMMANDS[name].changes:
            return  # the owner of an entity logs its changes
        has_target, has_event = "target" in values, "event" in values
        log(
            logger,
            logging.INFO,
            "command",
            command=name,
            client=tool.name,
            target=text_of(values["target"], MAX_TEXT) if has_target else None,
            handler=text_of(values["event"], MAX_TEXT) if has_event else None,
        )


def _as_call(name: str, values: Mapping[str, Any]) -> tuple[str, str] | None:
    """Return the target and the action if guards must also see this command as a `call`."""
    action = values.get("action") or "list"
    if name == "show" or name in ON_ACTORS:
        return values["target"], name
    if name == "entity" and action != "kinds":
        is_for_edit = action == "show" and values.get("is_for_edit")
        return _with_slash(values["name"]), "edit" if is_for_edit else action
    if name in ("reminders", "tasks") and action != "list":
        target = values.get("of") or values.get("among") or ""
        return _with_slash(str(target)), f"{action}_{name}"
    if name == "jobs" and action != "list":
        return str(values.get("name") or ""), f"{action}_job"
    if name == "limits" and action in ("pause", "resume"):
        return str(values.get("name") or ""), f"{action}_limit"
    return None


def _with_slash(name: str) -> str:
    """Return the name of an entity as it is, and a kind as `kind/`."""
    return name if "/" in name else f"{name}/"


def _refusal(error: Exception) -> CommandRefused:
    if isinstance(error, ClusterError):
        # An application's `Rejected` may have any exit status; the tool gets 1.
        is_rejection = isinstance(error, Rejected)
        status = Rejected.exit_status if is_rejection else error.exit_status
        refusal = CommandRefused(error.code, str(error), status)
        if isinstance(error, CallTimeout) and error.outcome == "not run":
            vars(refusal)["outcome"] = error.outcome  # it is sent with the refusal
        return refusal
    return CommandRefused("badarg", str(error), Rejected.exit_status)
