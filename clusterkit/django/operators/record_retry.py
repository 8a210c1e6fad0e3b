"""The admin's action *Retry*: which records it takes, and why it leaves the others.

A task can fail again between the two clicks of a double click, so its status does not show that it
was just retried. Instead, each page sends the id of the latest entry that the admin's history had
when the page was made. A task whose retry has a later entry is not retried again.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any, Final

from django import forms
from django.contrib.admin.helpers import ActionForm
from django.contrib.admin.models import CHANGE, LogEntry
from django.db import router, transaction
from django.db.models import Max
from django.utils import timezone

from clusterkit.django.database import database, queue_time
from clusterkit.django.models import TaskRecord, TaskRecordQuerySet

if TYPE_CHECKING:
    from django.http import HttpRequest

_BATCH: Final = 500
"""The number of records that a retry locks and commits together."""

_NOTE: Final = "Retried."
_REPEATED: Final = "Tasks already retried since you loaded the page"
_SUCCEEDED: Final = "Tasks not retried because they have succeeded"


def _latest_entry() -> int:
    return LogEntry.objects.aggregate(latest=Max("id"))["latest"] or 0


class RetryForm(ActionForm):
    """Django's form for actions, with the id of the history's latest entry."""

    latest_entry = forms.IntegerField(
        label="", required=False, initial=_latest_entry, widget=forms.HiddenInput
    )


def retry_and_note(
    request: HttpRequest, selected: TaskRecordQuerySet
) -> tuple[int, Counter[str]]:
    """Retry tasks, and note who did it. Return their number, and the others' numbers by reason."""
    alias, retried = database().alias, 0
    user: Any = request.user
    # Simultaneous retries lock in the same order, so they cannot deadlock.
    order = "enqueued_at", "id"
    selected = selected.using(alias).order_by(*order)
    # Most records of a large selection have succeeded, and need no lock.
    refusals = Counter({_SUCCEEDED: selected.filter(status="SUCCESSFUL").count()})
    ids = list(selected.exclude(status="SUCCESSFUL").values_list("id", flat=True))
    records = TaskRecord.objects.using(alias).order_by(*order)
    records = records.only("path", "status", "run_after", "failures", "due", "claim")
    for start in range(0, len(ids), _BATCH):
        batch = records.filter(id__in=ids[start : start + _BATCH])
        with transaction.atomic(alias):
            # Without the lock, the history could name a task that a worker starts meanwhile.
            locked = list(batch.select_for_update())
            repeated, now = _retried_since_page(request, locked), queue_time()
            taken = []
            for record in locked:
                is_repeated = str(record.id) in repeated
                if reason := _REPEATED if is_repeated else _refusal(record, now):
                    refusals[reason] += 1
                else:
                    taken.append(record)
            chosen = TaskRecord.objects.using(alias).filter(
                id__in=[r.id for r in taken]
            )
            # `retry()` lets a pause run out, but an operator wants the attempt now.
            chosen.filter(status="READY", due__gt=now).update(due=now)
            retried += chosen.retry()
            LogEntry.objects.log_actions(user.pk, taken, CHANGE, _NOTE)
    return retried, +refusals


def _retried_since_page(request: HttpRequest, records: list[TaskRecord]) -> set[Any]:
    """Return the ids of those records that were retried after the request's page was made."""
    latest = request.POST.get("latest_entry", "")
    if not latest.isdecimal():
        return set()
    # A replica may not have the first click's entries yet.
    entries = LogEntry.objects.using(router.db_for_write(LogEntry)).filter(
        id__gt=latest, change_message=_NOTE, object_id__in=[str(r.id) for r in records]
    )
    return set(entries.values_list("object_id", flat=True))


def _refusal(record: TaskRecord, now: int) -> str | None:
    """Return why a retry would not help a task, or None. `now` is the queue's time."""
    if record.status == "SUCCESSFUL":
        return _SUCCEEDED
    if record.status == "RUNNING" or (record.status == "READY" and record.claim):
        return "Tasks not retried because they are running"
    if record.status == "FAILED" or record.due is None:
        return None
    if record.run_after and record.run_after > timezone.now():
        return "Tasks not retried because they wait for their time in Run after"
    if record.due <= now and not record.failures:
        return "Tasks not retried because they are due already, and wait for a worker"
    return None
