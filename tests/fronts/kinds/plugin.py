"""Collects the actors' tests a second time, as `FILE::on_asyncio::TEST`.

`twins` says how the second run differs. Tests marked `shortcuts` or `trio_only`
have no twin, and no twin runs without shortcuts.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.marks import LONG

NAME = "on_asyncio"
TESTS = Path(__file__).parents[2]

IN_EVERY_RUN = [
    "fronts/kinds/test_twins.py",
    "core/tasks/test_tasks.py",
    "entities/test_stored_entities.py",
    "operation/tracing/test_secret_crashes.py",
    "operation/tracing/test_traces.py",
    "unit/actors/test_callers.py",
    "unit/actors/test_plain_handlers.py",
    "unit/actors/test_server.py",
    "unit/actors/test_supervisor.py",
    "unit/actors/test_time_limits.py",
    "unit/actors/test_timers.py",
    "unit/runtime/process/test_concurrent_handlers.py",
    "unit/runtime/process/test_lifecycle.py",
    "unit/runtime/test_ending.py",
]
IN_THE_LONG_RUN = [
    "core/casts/test_resends.py",
    "core/casts/test_door.py",
    "core/casts/test_kept_casts.py",
    "core/casts/test_room_waits.py",
    "durable/posts/test_posts.py",
    "durable/test_logs.py",
    "durable/test_reminders.py",
    "durable/test_gate.py",
    "durable/test_turns.py",
    "durable/inspection/test_show.py",
    "entities/feeds/test_feeds.py",
    "entities/feeds/test_feeds_of_hosts.py",
    "core/tasks/test_tasks_of_entities.py",
    "durable/tasks/test_task_records.py",
    "store/locks/test_locks.py",
    "entities/test_autosave.py",
    "entities/test_entities.py",
    "entities/test_hibernation.py",
    "entities/test_last_saves.py",
    "core/shutdown/test_shutdown.py",
    "entities/reminders/test_reminders.py",
    "entities/reminders/test_reminder_failures.py",
    "unit/test_crash_records.py",
    "operation/metrics/test_metrics.py",
    "operation/metrics/test_stuck.py",
    "unit/actors/test_*.py",
    "unit/runtime/middleware/test_*.py",
    "unit/runtime/process/test_crashes.py",
    "unit/runtime/process/test_dispatch.py",
    "unit/runtime/process/test_failed_starts.py",
    "unit/runtime/process/overload/test_local_backpressure.py",
    "unit/runtime/process/test_pauses.py",
    "unit/runtime/process/test_process.py",
    "unit/runtime/process/test_stopping_trees.py",
    "unit/runtime/process/test_stuck_handlers.py",
    "unit/runtime/process/test_turns.py",
    "unit/runtime/send/test_call*.py",
    "unit/runtime/streams/test_stream_generators.py",
    "unit/runtime/streams/test_stream_links.py",
    "unit/runtime/streams/test_stream_misuse.py",
    "unit/runtime/streams/test_streams.py",
    "unit/runtime/test_crash_barrier.py",
    "unit/runtime/test_drain.py",
    "unit/runtime/test_fairness.py",
    "unit/runtime/test_monitors.py",
    "unit/runtime/test_rejections.py",
]
FILES = {
    file
    for pattern in IN_EVERY_RUN + (IN_THE_LONG_RUN if LONG else [])
    for file in TESTS.glob(pattern)
}
ALWAYS = {TESTS / file for file in IN_EVERY_RUN}
RUN_ONCE = {"trio_only", "shortcuts"}
"""The marks of tests that have no twin."""


class Twin(pytest.Module):
    """The tests of a file, with their actors on asyncio."""

    def _getobj(self):
        from tests.fronts.kinds.twins import (
            twin_of,  # only a run with twins needs asyncio
        )

        return twin_of(self.parent.obj)

    def collect(self):
        return [
            test
            for test in super().collect()
            if RUN_ONCE.isdisjoint(mark.name for mark in test.iter_markers())
        ]


class WithTwin(pytest.Module):
    """A file of tests, and its twin."""

    def collect(self):
        nodeid = f"{self.nodeid}::{NAME}"
        twin = Twin.from_parent(self, path=self.path, name=NAME, nodeid=nodeid)
        if self.path not in ALWAYS:
            twin.add_marker("release")
        return [*super().collect(), twin]


def pytest_pycollect_makemodule(module_path, parent):
    if module_path in FILES:
        return WithTwin.from_parent(parent, path=module_path)
    return None
