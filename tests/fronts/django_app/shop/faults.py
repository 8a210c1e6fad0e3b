"""Strikes after some of the workers' writes to the records, if the settings import it."""

import json
import os
import signal
import sys
from pathlib import Path

from django.db import OperationalError
from django.db.backends.signals import connection_created

PLAN = Path("faults")
"""A list of what each of the next writes loses: "answer", "worker" or null."""


def strike(execute, sql, values, many, context):
    answer = execute(sql, values, many, context)
    if "update clusterkit_taskrecord" in sql and context["cursor"].rowcount:
        lost, *rest = json.loads(PLAN.read_text()) or [None]
        if lost or rest:
            PLAN.write_text(json.dumps(rest))
        if lost == "worker":
            os.kill(os.getpid(), signal.SIGKILL)
        if lost == "answer":
            raise OperationalError("the answer was lost")
    return answer


def install(connection, **_):
    connection.execute_wrappers[:] = [strike]


if "clusterkit.django.worker" in sys.orig_argv:
    connection_created.connect(install)
