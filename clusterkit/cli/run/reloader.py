"""`cluster-cli run --reload`: a supervisor that restarts its workers when the code changes.

A restart is an ordinary shutdown and an ordinary start, so entities pass through the
store. All workers end before the first starts again: old and new code never meet.
"""

from __future__ import annotations

import logging
import os
import sys
from contextlib import suppress
from importlib.util import cache_from_source
from pathlib import Path
from subprocess import DEVNULL, Popen
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.cli.output.printer import OK
from clusterkit.cli.run.settings import run_settings
from clusterkit.cli.run.supervisor import WorkerSlot, WorkerSupervisor
from clusterkit.cli.run.watcher import named_paths, require_watchfiles, watch
from clusterkit.errors import ClusterError, ConfigError, StoreDown
from clusterkit.settings.values import SOURCES
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Mapping

    from clusterkit.cli.output.printer import Output
    from clusterkit.settings.values import Settings

logger = logging.getLogger("clusterkit.cli")

TEMPORARY: Final = (
    "there is no --store, so entities keep their state in a temporary one until this "
    "command ends"
)
NO_STORE: Final = (
    "there is no --store, so a restart loses the entities that no other host takes; give "
    "all hosts the same store"
)

_CLEANER: Final = "import shutil, sys; sys.stdin.read(); shutil.rmtree(sys.argv[1])"


class Reloader(WorkerSupervisor):
    """Runs the workers anew after each change, also if they could not start.

    Raises:
        ConfigError: As for `WorkerSupervisor`, or watchfiles is not installed.
    """

    def __init__(
        self, settings: Settings, values: Mapping[str, Any], output: Output
    ) -> None:
        require_watchfiles()
        self._values = values
        self._folder = Path.cwd()
        self._temporary: TemporaryStore | None = None
        self._reports: dict[str, Mapping[str, Any]] = {}
        self._changed: set[Path] = set()
        self._woken = trio.Event()
        self._has_ended = False
        super().__init__(settings, values, output)

    def _prepare(self, settings: Settings, values: Mapping[str, Any]) -> None:
        super()._prepare(settings, values)
        self._roots = [self._folder, *named_paths(settings)]
        store = self._default_store(settings)
        for worker in self._workers:
            worker.has_input = len(self._workers) == 1  # for `breakpoint()`
            if store is not None:
                worker.values["store"] = store.path
                worker.descriptors.append(store.descriptor)
            if worker.name in self._reports:
                worker.keep_ports(self._reports[worker.name])

    def _default_store(self, settings: Settings) -> TemporaryStore | None:
        if settings["store"] is not None or not settings["entities"]:
            return None
        if any(settings[name] for name in ("meet", *SOURCES)):
            self._output.note(NO_STORE)  # the other hosts would not share it
            return None
        if self._temporary is None:
            self._temporary = TemporaryStore()
            self._output.note(TEMPORARY)
        return self._temporary

    async def _run(self) -> None:
        try:
            async with trio.open_nursery() as nursery:
                await nursery.start(self._watch)
                await self._run_until_change()
                while not self._has_ended:
                    await self._restart()
                nursery.cancel_scope.cancel()
        finally:
            if self._temporary is not None:
                self._temporary.delete()

    async def _watch(self, task_status: trio.TaskStatus[None]) -> None:
        try:
            await watch(lambda: self._roots, self._note_changes, task_status)
        except ClusterError as error:  # the workers still end in good order
            self._error = error
            self._end()

    def _note_changes(self, files: set[Path]) -> None:
        if not (self._changed or self._has_ended):
            first, more = os.path.relpath(min(files), self._folder), len(files) - 1
            log(logger, logging.INFO, "reloading", file=first, more_files=more or None)
        self._changed |= files
        self._woken.set()

    def _cannot_start(self, worker: WorkerSlot, status: int | None) -> bool:
        """Whether to wait for a change of a file. That cannot help if the store is down."""
        if status == ConfigError.exit_status and not worker.is_ready:
            return True
        return status != StoreDown.exit_status and super()._cannot_start(worker, status)

    async def _kill_if_silent(self, worker: WorkerSlot) -> None:
        """Do nothing, because the worker may be at a breakpoint."""

    def _end(self) -> None:
        self._has_ended = True
        self._woken.set()
        super()._end()

    async def _restart(self) -> None:
        changed, self._changed, self._woken = self._changed, set(), trio.Event()
        for file in changed:
            # Python misses a change that keeps the file's size within one second.
            with suppress(OSError):  # there is none, or Python could not write one
                await trio.Path(cache_from_source(file)).unlink()
        if self._has_ended:
            return
        try:
            os.chdir(self._folder)  # `git checkout` may have made it anew
        except OSError as error:
            raise ClusterError(
                f"--reload cannot enter {self._folder} any more: {error.strerror}; start "
                "it again in the folder of your code"
            ) from error
        try:
            self._prepare(run_settings(self._values, lambda _: None), self._values)
        except ClusterError as error:
            self._output.error(error)
            await self._wait_for_change()
        else:
            await self._run_until_change()

    async def _run_until_change(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._stop_at_change)
            await super()._run()
            nursery.cancel_scope.cancel()
        self._reports |= {w.name: w.report for w in self._workers if w.report}
        if not self._has_ended:
            if self._error is not None:
                self._output.error(self._error)
            self._status, self._error = OK, None
            await self._wait_for_change()

    async def _wait_for_change(self) -> None:
        if not self._woken.is_set():
            remedy = "remove the cause, then save a file; Ctrl-C ends the command"
            log(logger, logging.WARNING, "waiting_for_change", remedy=remedy)
        await self._woken.wait()

    async def _stop_at_change(self) -> None:
        await self._woken.wait()
        self._stop(OK)


class TemporaryStore:
    """A path for SQLite, in a folder that lasts as long as its users.

    It is the store without `--store`. A process that is killed cannot delete it. So a small
    process waits for the end of a pipe that the supervisor and its workers hold, and
    deletes what is left.

    Attributes:
        path: The value for `--store`.
        descriptor: Each process that uses the store has to inherit it.

    Raises:
        ClusterError: The folder cannot be created.
    """

    def __init__(self) -> None:
        try:
            self._folder = TemporaryDirectory(prefix="clusterkit-reload-")
            theirs, self.descriptor = os.pipe()
            self._cleaner = Popen(  # noqa: S603 - the command is ours
                [sys.executable, "-I", "-S", "-c", _CLEANER, self._folder.name],
                stdin=theirs,
                stdout=DEVNULL,
                stderr=DEVNULL,
                start_new_session=True,  # a signal to the whole group must not reach it
            )
        except OSError as error:
            raise ClusterError(
                f"cannot create a temporary store: {error}; name a file with --store"
            ) from error
        os.close(theirs)
        self.path = str(Path(self._folder.name, "store.db"))

    def delete(self) -> None:
        """Delete the folder, and end the process that would."""
        self._folder.cleanup()
        self._cleaner.kill()
        self._cleaner.wait()
        os.close(self.descriptor)
