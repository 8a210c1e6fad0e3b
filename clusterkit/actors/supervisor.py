"""`Supervisor`, an actor with children that live no longer than it does.

    class Shop(Supervisor):
        strategy = "rest_for_one"

        async def init(self) -> None:
            self.database = await self.start_child("database", Database, URL)
            self.web = await self.start_child("web", Web, self.database)

`runtime.process.restart_strategy` decides in which order children end and begin again.
"""

from __future__ import annotations

from functools import partial
from math import inf
from typing import (
    TYPE_CHECKING,
    Any,
    ClassVar,
    Literal,
    ParamSpec,
    TypeVar,
    cast as typed,
    overload,
)

from clusterkit.actors.classes.class_keywords import check_bool, take_keyword
from clusterkit.actors.server import GenServer
from clusterkit.errors import ActorDown, ConfigError
from clusterkit.names import check_seconds

if TYPE_CHECKING:
    from collections.abc import Callable
    from datetime import timedelta

    from clusterkit.actors.ref import ActorRef
    from clusterkit.runtime.process.supervised import SupervisedProcess

P = ParamSpec("P")
S = TypeVar("S", bound=GenServer)

Strategy = Literal["one_for_one", "one_for_all", "rest_for_one"]

STRATEGIES = ("one_for_one", "one_for_all", "rest_for_one")


class Supervisor(GenServer):
    """An actor that starts others, restarts them together, and ends them.

    Start the children in `init`, each after those that it needs, or later in a handler.
    They end before their supervisor's `terminate`, the latest first. When the supervisor
    restarts, its `init` starts them anew.

    Each child restarts by its own `restart` and `intensity`. If a child has crashed too
    often to be restarted, the supervisor crashes too, and restarts by its own `intensity`.
    If that `intensity` has three numbers, as in `(3, 5.0, 30.0)`, the supervisor keeps
    restarting, with growing pauses. So it can outlast the outage of a database.

    A supervisor that restarts has only the children that its `init` starts. While it pauses
    it has no children, so calls to them raise `NoSuchActor`. A `temporary` child never
    restarts, not even together with others. To end one child, call
    `await self.node.stop(child.name)`.

    If you do not set `shutdown`, stopping the supervisor waits until each child has ended,
    and a restart waits for up to `drain_timeout`. If a child is a supervisor, its own
    children share this time, as the actors of a node do in a shutdown. A supervisor answers
    calls until its children have ended. If the supervisor has a `terminate`, a child's
    handler that still runs is cancelled shortly before the shutdown ends, so that both the
    child and the supervisor have time for `terminate`.

    Class attributes:
        strategy: Which children restart when one has crashed. `one_for_one`: only that one.
            `one_for_all`: all. `rest_for_one`: that one, and those started after it. The
            affected children end, the latest first. They then start again in their original
            order, each when the previous child's `init` has returned.

    Two class keywords say how the children end, as in
    `class Pool(Supervisor, shutdown=5, stop_together=True)`. Subclasses inherit them.

    Args:
        shutdown: Seconds that each child has to end, in a stop or for a restart. The
            child's running handler is cancelled after four fifths of that time, and its
            `terminate` when the time is up. The shutdown of the node may leave it less
            time.
        stop_together: Whether the children end at the same time, in no order. They still
            begin in order.
    """

    strategy: ClassVar[Strategy] = "one_for_one"

    _clusterkit_shutdown: ClassVar[float] = inf
    _clusterkit_stop_together: ClassVar[bool] = False

    def __init_subclass__(
        cls,
        *,
        shutdown: float | timedelta | None = None,
        stop_together: bool | None = None,
        **kwargs: Any,
    ) -> None:
        next_hook: Callable[..., None] = super().__init_subclass__
        for name, value, check in (
            ("shutdown", shutdown, check_seconds),
            ("stop_together", stop_together, check_bool),
        ):
            if value is not None:
                next_hook = partial(take_keyword, cls, name, value, check, next_hook)
        next_hook(**kwargs)
        if cls.strategy not in STRATEGIES:
            must = ", ".join(map(repr, STRATEGIES))
            raise ConfigError(
                f"{cls.__qualname__}.strategy must be one of {must}, "
                f"not {cls.strategy!r}"
            )

    @overload
    async def start_child(self, name: str | None, server: S, /) -> ActorRef[S]: ...
    @overload
    async def start_child(
        self,
        name: str | None,
        factory: Callable[P, S],
        /,
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> ActorRef[S]: ...
    async def start_child(
        self, name: str | None, server: Any, /, *args: Any, **kwargs: Any
    ) -> ActorRef[Any]:
        """Start a child, and return when its `init` has finished.

        If an older child is about to restart, and this supervisor's strategy restarts the
        later children with it, this method first waits for that restart.

        Args:
            name: Name of the child on this node; None generates a name that is never
                reused.
            server: The child's class, or a function that returns an instance, as for
                `node.start`. An instance cannot restart, so the supervisor restarts
                instead.
            args: Arguments for the class; a restart passes them again.
            kwargs: Keyword arguments for the class, likewise.

        Returns:
            A reference to the child. It stays valid when the child restarts.

        Raises:
            ActorDown: This supervisor is ending, or an older child has crashed and the new
                child, which had to end with it, was still in its `init` for too long.
            Exception: As for `node.start`; in particular whatever `__init__` or `init`
                raised. If a handler does not catch it, only that message fails: a caller
                gets a `RemoteFault`, and the supervisor and its children go on. If `init`
                does not catch it, the supervisor has crashed, and its children end.

        Cancellation:
            Stops the child, and frees its name.
        """
        process = typed("SupervisedProcess", self._clusterkit_process)
        if process.instance is not self:
            raise ActorDown(
                f"this instance of {process.name} has ended, so it starts no child"
            )
        return await self._clusterkit_runner.ask(
            self, process.start_child, name, server, args, kwargs
        )
