"""Handlers that check the types of their arguments, for `Config.check_arguments`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterkit.actors.handlers import Handler, own_handlers
from clusterkit.actors.secrecy import is_secret
from clusterkit.actors.typecheck.arguments import ArgumentTypes
from clusterkit.actors.typecheck.values import MAX_KNOWN
from clusterkit.errors import BadArguments
from clusterkit.trio_internals import DONE

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from clusterkit.actors.server import GenServer


class CheckedHandler(Handler):
    """A handler that refuses arguments which do not fit its annotations.

    Its `function` takes any arguments, so only `unchecked` has the declared `parameters`.
    The stored digests of idempotency keys depend on that.

    Args:
        handler: The handler without the check. It becomes `unchecked`.
        hides: Whether a refusal quotes no value and no key of a dict.
    """

    __slots__ = ("_hides", "_types", "unchecked")

    def __init__(self, handler: Handler, *, hides: bool = False) -> None:
        self._copy_from(handler)
        self.unchecked = handler
        self._hides = hides
        self._types = ArgumentTypes(handler)
        self.function = self._checked()

    async def run(
        self, server: GenServer, args: list[Any], kwargs: dict[str, Any]
    ) -> Any:
        """Run the function for an actor; `check` was called before."""
        return await self.unchecked.run(server, args, kwargs)

    def check(self, args: Sequence[Any], kwargs: Mapping[str, Any] | None) -> None:
        """Check arguments against the signature and the annotations.

        Raises:
            BadArguments: They do not fit. The text says why.
        """
        super().check(args, kwargs)
        misfit = self._types.misfit(args, kwargs or {}, hides=self._hides)
        if misfit is not None:
            raise BadArguments(misfit)

    def _checked(self) -> Any:
        """Return the function that shortcuts run in place of the handler's.

        It remembers the types that fit, so that most messages cost it one look-up.
        """
        function, types, known = self.function, self._types, set[tuple[type, ...]]()

        def run(server: GenServer, *args: Any) -> Any:
            kinds = tuple(map(type, args))
            if kinds not in known:
                misfit = types.misfit(args, {}, hides=self._hides)
                if misfit is not None:
                    self._refuse(server, BadArguments(misfit))
                    return None if self.is_plain else DONE
                if types.plain and len(known) < MAX_KNOWN:
                    known.add(kinds)
            return function(server, *args)

        return run

    def _refuse(self, server: GenServer, error: BadArguments) -> None:
        """Answer a call with the error; count and log a cast."""
        if self.is_call:
            raise error
        server._clusterkit_process.drop_cast(self.event, server.caller.node, error)  # noqa: SLF001


def checked(handler: Handler, *, hides: bool) -> Handler:
    """Return a handler that checks the types of its arguments; the same each time.

    Classes with and without secrets may share a handler. So it has two such variants, and
    the one that shows values keeps the one that hides them.
    """
    if isinstance(handler, CheckedHandler):
        return handler
    if handler.checked is None:
        handler.checked = CheckedHandler(handler)
    showing = handler.checked
    if not hides:
        return showing
    if showing.checked is None:
        showing.checked = CheckedHandler(handler, hides=True)
    return showing.checked


def check_arguments(server: GenServer) -> None:
    """Let an actor refuse arguments that do not fit the annotations of its handlers."""
    vars(server)["_clusterkit_checks"] = True
    table = own_handlers(server)
    for event, handler in table.items():
        table[event] = checked(handler, hides=is_secret(type(server), event))
