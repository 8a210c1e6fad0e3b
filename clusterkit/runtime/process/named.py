"""`NamedProcess`: an actor that a program has started, and that restarts under its name.

After a run, it creates a new instance if the restart policy and the intensity allow that.
Its sibling `EntityProcess` has no such policy; see `entities/activation.py`.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any, Final, cast as typed

import trio

from clusterkit.actors.classes.class_options import setting
from clusterkit.actors.handlers import own_handlers
from clusterkit.actors.runner import run_method
from clusterkit.actors.secrecy import as_logged, note_failed_start
from clusterkit.actors.server import Down, GenServer, concurrent_caller
from clusterkit.core.restart_intensity import KeptCastsWindow, RestartWindow
from clusterkit.errors import ActorDown, ConfigError
from clusterkit.events import ActorGaveUp, ActorRestarted, ActorWaits
from clusterkit.runtime.crash_barrier import is_crash
from clusterkit.runtime.faults import describe
from clusterkit.runtime.process import kept_casts
from clusterkit.runtime.process.crash_hints import note_hint
from clusterkit.runtime.process.crash_log import log_node_ended
from clusterkit.runtime.process.handler_code import is_in_handler
from clusterkit.runtime.process.mailbox import INFO, Item, Own, count
from clusterkit.runtime.process.open_scopes import in_scopes
from clusterkit.runtime.process.process import Process
from clusterkit.structured_logging import log
from clusterkit.wire import messages as m
from clusterkit.wire.peer_ending import is_named_actor

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.runtime.process.lifecycle import Startup
    from clusterkit.runtime.runtime import Runtime

logger = logging.getLogger("clusterkit.actors")

ABOUT_TO_START: Final = "it is about to start; `stop --force` ends a start that hangs"


class NamedProcess(Process):
    """One actor under its name, across restarts.

    Args:
        runtime: The node's.
        factory: Creates an instance for each restart; None if there shall be none.
        server: The first instance.

    Attributes:
        startup: The first `init`, until it has returned; None afterwards, or if no task
            waits for it.
        window: The restarts of the actor; None before its first crash.
    """

    __slots__ = ("_factory", "startup", "window")

    def __init__(
        self,
        runtime: Runtime,
        factory: Callable[[], GenServer] | None,
        server: GenServer,
    ) -> None:
        self._factory = factory
        self.startup: Startup | None = None
        self.window: RestartWindow | None = None
        super().__init__(runtime, server)
        if factory is None:  # the caller has the instance and may add handlers
            own_handlers(self.server)

    @property
    def keeps_casts(self) -> bool:
        """Whether its class says `keep_casts=True`."""
        return type(self.server)._clusterkit_keep_casts  # noqa: SLF001

    @property
    def is_restart_ordered(self) -> bool:
        """Whether an operator has asked for the end of this run; see `ordered_restart`."""
        return self.window is not None and self.window.is_ordered

    @property
    def awaits_restart(self) -> bool:
        """Whether its next instance gets its casts, once the concurrent handlers have ended."""
        is_last = self.stop_request is not None
        is_due = self.is_restart_ordered or (self.is_ending and self.keeps_casts)
        return is_due and not is_last

    def pause(self) -> None:
        """Stop handling messages, also beyond an operator's restart that is under way."""
        super().pause()
        if self.window is not None:
            self.window.is_pausing = False

    def require_restartable(self) -> None:
        """Check that an operator can restart the actor now.

        Raises:
            ConfigError: It was started from an instance, or is not running.
        """
        if self._factory is None:
            raise ConfigError(f"cannot restart {self.name!r}: {self._limit()}")
        if self.state != "running" or self.startup is not None:
            raise ConfigError(f"cannot restart {self.name!r}: {ABOUT_TO_START}")

    # A run.

    async def _begin(self) -> str | None:
        """Run `init`; return why the actor has to stop if it fails, None otherwise."""
        server, startup = self.server, self.startup
        self.may_cast_own = type(server).init is not GenServer.init
        self.began = self.runtime.stopwatch()
        try:
            if startup is not None:
                with startup.scope, in_scopes(self):
                    await run_method(server, server.init)
            elif type(server).init is not GenServer.init:
                with in_scopes(self):
                    await run_method(server, server.init)
        except BaseException as error:  # the crash barrier
            if not is_crash(error):
                log_node_ended(self, "init", error)
                raise
            if startup is not None:  # `start` raises it, so it is not logged
                note_hint(error, type(server))
                note_failed_start(error, type(server))
                self.crash = error
                return type(error).__name__
            if self.window is not None and self.window.pauses and not self.keeps_casts:
                self.end_run()  # or casts would pile up until the cause is gone
            return self.report_crash(error, None)
        self.state = "running"
        if self.window is not None:
            self.window.began(trio.current_time())
        if startup is not None:
            self.startup = None
            startup.done.set()
            if startup.scope.cancel_called:  # its starter was cancelled
                self.disown()
        return None

    def disown(self) -> None:
        """Stop the actor soon, since the task that started it was cancelled."""
        self.request_stop()
        self.exit("shutdown")

    def mark_own(self, record: list[Any]) -> list[Any]:
        """Return a cast from this node; as `Own` if this actor's `init` or timer began it."""
        item = self.current
        if (caller := concurrent_caller.get()) is not None:
            cause = caller._record  # noqa: SLF001
            is_own = type(cause) is Own and cause[m.ACTOR] == self.name
            return Own(record) if is_own else record
        if item is None:
            is_own = not self.awaits_message and self.ended is None  # in `init`
        else:
            is_timer = item[0][m.KIND] == INFO and not isinstance(item[0][1], Down)
            is_own = is_timer or type(item[0]) is Own
        if not is_named_actor(self.name):
            self.may_cast_own = False
        elif is_own:
            return Own(record) if is_in_handler(self) else record
        elif not self.mailbox.queue and not self.has_concurrent_turns():
            self.may_cast_own = False  # until the next timer
        return record

    def end_run(self, cause: list[Any] | None = None) -> None:
        """Set the queued messages apart, since this run of the actor ends.

        What arrives from now on is for the next run.

        Args:
            cause: The message whose handler has ended the run.
        """
        if self.ended is None:
            self.ended = []
            kept_casts.note_cause(self, cause)
            self.set_apart(self.mailbox.remove_all())

    def set_apart(self, items: list[Item]) -> None:
        """Add messages to those lost with the ended run, unless `kept_casts` keeps them."""
        typed("list[Item]", self.ended).extend(kept_casts.keep(self, items))

    def _lose_run(self, reason: str) -> None:
        """Lose the messages that `end_run` has set apart."""
        ended, self.ended = self.ended or [], None
        if self.keeps_casts or self.is_restart_ordered:
            # These come from a failed `init`, or from a handler that was ending.
            ended += self.mailbox.take(lambda item: type(item[0]) is Own)
        self.mailbox.reset()
        self._lose(count(ended), reason)

    def _lose(self, lost: tuple[int, int], reason: str) -> None:
        """Count lost casts and abandoned calls; fail all calls that are not queued."""
        casts, calls = lost
        is_stop = self.stop_request is not None and reason == "shutdown"
        self.count_lost(casts, "stopped" if is_stop else "actor_ended")
        self.count_abandoned(None, calls)
        self.release_senders()
        queued = {id(item[0]) for item in self.mailbox.queue}
        self.runtime.inbound_calls.fail_calls_to(self.name, reason, queued)

    # Restarts.

    def past_restarts(self) -> RestartWindow:
        """Return the restarts of the actor."""
        if self.window is None:
            kind = KeptCastsWindow if self.keeps_casts else RestartWindow
            self.window = kind(*setting(self.server, "intensity"))
        return self.window

    def excuse(self, error: BaseException) -> None:
        """Do not count a crash against the restart intensity."""
        self.past_restarts().excused = error

    def note_crash(self, error: BaseException, event: str | None) -> None:
        """Remember the error that ends this run, as the reason for the restart."""
        shown = as_logged(error, type(self.server), event)
        self.past_restarts().error = describe(shown)

    async def _renew(self, reason: str) -> bool:
        """Prepare the next run if there shall be one; return whether there is.

        Does not yield to other tasks, unless there is a pause.
        """
        crash, self.crash = self.crash, None
        if self.startup is not None:
            self.startup.failure = crash
            return False
        restarts = self.past_restarts()
        ordered, restarts.is_ordered = restarts.is_ordered, False
        again = self.stop_request is None and (ordered or self._wants_restart(crash))
        excused = ordered or (crash is not None and crash is restarts.excused)
        restarts.excused = None
        why = reason if crash is None else restarts.error  # set by `note_crash`
        while again and self._factory is not None:
            pause = 0.0 if excused else self._pause_for(crash, why)
            if pause is None:
                break
            if not await self._may_begin(pause, why):
                return False
            try:
                self.server = self._prepared(self._factory(), self.runtime)
            except BaseException as error:  # the crash barrier
                if not is_crash(error):
                    log_node_ended(self, "__init__", error)
                    raise
                self.log_crash(error, "__init__")
                crash, excused = error, False
                why = describe(as_logged(error, type(self.server), "__init__"))
                restarts.error = why
            else:
                restarts.restarts += 1
                self.state = "restarting"
                self.runtime.notify(ActorRestarted(self.name, why))
                return True
        if again or crash is not None:
            self.runtime.give_up(self)
            self._give_up(why)
        return False

    def _wants_restart(self, crash: BaseException | None) -> bool:
        policy = setting(self.server, "restart")
        return self._factory is not None and (
            policy == "permanent" or (policy == "transient" and crash is not None)
        )

    def _pause_for(self, crash: BaseException | None, why: str) -> float | None:
        """Return the seconds until the restart; None if there is none."""
        if kept_casts.is_counted_apart(self, crash):
            return kept_casts.pause_after(self, crash)
        return self._pause_after(why)

    def _pause_after(self, why: str) -> float | None:
        """Count a crash; return the seconds until the restart, None if there is none.

        Args:
            why: Class and text of the exception.
        """
        restarts = self.past_restarts()
        restarts.error = why
        return restarts.crashed(trio.current_time(), self.runtime.kernel.rng)

    async def _may_begin(self, pause: float, why: str) -> bool:
        """Pause before a restart; return whether the actor is still wanted then."""
        if pause:
            self._report_pause(pause, why)
            due = trio.current_time() + pause
            await self._wait(lambda: due if self.stop_request is None else 0.0)
        return self.stop_request is None

    def _report_pause(self, seconds: float, why: str) -> None:
        self.runtime.notify(ActorWaits(self.name, why, seconds))
        log(logger, logging.WARNING, "actor_waits", actor=self.name, seconds=seconds)

    async def _wait(self, until: Callable[[], float]) -> None:
        """Wait between two runs. Calls fail at once; casts wait for the next run.

        Args:
            until: Returns the time at which the wait is over. The function is called
                again at that time, after each message, and after `mailbox.wake`.
        """
        self.state = "waiting"
        me = trio.lowlevel.current_task()
        while (due := until()) > trio.current_time():
            # Nobody knows when the actor runs again.
            self.refuse_calls(ActorDown("the actor is down, and is restarted later"))
            with trio.move_on_at(due):
                await self.mailbox.park(me)
        self.mailbox.reset()

    def _give_up(self, why: str) -> None:
        """Report that the actor is not restarted any more."""
        if self.stop_request is None and setting(self.server, "restart") != "temporary":
            self.runtime.given_up |= self.runtime.required.keys() & {self.name}
        self.runtime.notify(ActorGaveUp(self.name, why))
        fields = {"actor": self.name, "error": why, "reason": self._limit()}
        log(logger, logging.ERROR, "actor_gave_up", **fields)

    def _limit(self) -> str:
        """Return what keeps the actor from another restart."""
        if self._factory is None:
            return "it was started from an instance, not from its class"
        if self.stop_request is not None:
            return "it was being stopped"
        if setting(self.server, "restart") != "temporary":
            most, seconds, *_ = setting(self.server, "intensity")
            return f"more than {most} restarts in {seconds:g} s, its intensity"
        return f"its restart is {setting(self.server, 'restart')}"
