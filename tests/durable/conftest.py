import pytest

from clusterkit.sagas.task_record import TaskRecord
from clusterkit.sagas.waits.volatile_state import VolatileState


@pytest.fixture
def loop_timers(monkeypatch):
    """Let sagas go on with timers outside of their steps, as the runs from release 0.11.0 do."""
    monkeypatch.setattr(VolatileState, "refuse_timer", lambda _: None)


@pytest.fixture
def older_runs(monkeypatch):
    """Treat each run in all respects as one that release 0.11.0 has started."""
    monkeypatch.setattr(TaskRecord, "is_older", lambda _: True)
