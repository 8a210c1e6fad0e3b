"""Runs one side of several middlewares around one message."""

from __future__ import annotations

import logging
from types import GeneratorType
from typing import TYPE_CHECKING, Any, TypeAlias

from clusterkit.actors.secrecy import as_logged
from clusterkit.errors import Rejected
from clusterkit.runtime.crash_barrier import is_crash
from clusterkit.runtime.faults import MiddlewareFailed, describe
from clusterkit.runtime.sure_bugs import judged
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterable

    from clusterkit.actors.middleware import Message
    from clusterkit.structured_logging import LogThrottle

logger = logging.getLogger("clusterkit.actors")

Hook: TypeAlias = "Callable[[Message], Any]"


class Around:
    """A context manager that runs hooks up to their `yield`, and resumes them on exit.

    Args:
        hooks: The outermost first.
        message: Their argument.
        seldom: Limits the log lines about hooks that fail.

    Attributes:
        has_begun: Whether all hooks have let the message pass.
    """

    __slots__ = ("_hooks", "_open", "_throttle", "has_begun", "message")

    def __init__(
        self, hooks: Iterable[Hook], message: Message, seldom: LogThrottle
    ) -> None:
        self.message = message
        self.has_begun = False
        self._hooks = hooks
        self._throttle = seldom
        self._open: list[Generator[Any, None, Any]] = []

    def begin(self) -> Message:
        """Run the hooks up to their `yield`; if one raises, end those before it."""
        try:
            for hook in self._hooks:
                self._begin(hook)
        except BaseException as error:
            self.end(error)
            # A sender gets an `Exception` as it is. Anything else could end its node.
            wraps = self.message.type is not None or not isinstance(error, Exception)
            if wraps and not isinstance(error, Rejected) and is_crash(error):
                log_failure(self._throttle, self.message, error)
                shown = as_logged(error, self.message.type, self.message.event)
                raise judged(MiddlewareFailed(describe(shown)), error) from error
            raise
        self.has_begun = True
        return self.message

    __enter__ = begin

    def _begin(self, hook: Hook) -> None:
        step = hook(self.message)
        if type(step) is GeneratorType:
            if next(step, step) is not step:
                self._open.append(step)
        elif step is not None:  # `return False` must not let a message pass
            raise TypeError(
                f"{hook.__qualname__} must yield, raise or return None, not return "
                f"{step!r:.100}"
            )

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        self.end(error)

    def end(self, error: BaseException | None) -> None:
        """Let the hooks finish, the innermost first. They cannot change the outcome."""
        while self._open:
            step = self._open.pop()
            traceback = None if error is None else error.__traceback__
            try:
                _finish(step, error)
            except BaseException as raised:  # a bug in a hook is only logged
                if raised is not error:
                    if not is_crash(raised):
                        raise
                    log_failure(self._throttle, self.message, raised)
            if error is not None:
                error.with_traceback(traceback)  # without the frames of the hook


def _finish(step: Generator[Any, None, Any], error: BaseException | None) -> None:
    try:
        step.send(None) if error is None else step.throw(error)
    except StopIteration:
        return
    step.close()
    raise RuntimeError("a middleware must yield only once")


def log_failure(seldom: LogThrottle, message: Message, error: BaseException) -> None:
    """Log an error of a middleware with its traceback, unless the same was just logged."""
    if (due := seldom.due(type(error).__name__)) is not None:
        raised = as_logged(error, message.type, message.event)
        fields = {"actor": message.actor, "error": describe(raised), **due}
        fields["handler"] = message.event
        log(logger, logging.ERROR, "middleware_failed", raised, **fields)
