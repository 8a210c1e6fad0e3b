"""Jobs: functions that one node of the cluster runs, under a lock in the store.

`registry.py` has the jobs in which this node takes part. For each of them, `runner.py`
waits until the job is due, takes its lock, runs it, and saves its progress.

`progress.py` has the next due time and the pauses after a failure, and `rows.py` the
stored format. `timetable.py` decides which due times count. `time_limit.py` ends a long
run, or warns of it. `repairs.py` shows, runs and resets a job for operators. The
signature of `once` is in `node/lock_and_job_methods.py`.
"""

from clusterkit.locks.jobs.registry import Job

__all__ = ["Job"]
