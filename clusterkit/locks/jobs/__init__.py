"""Jobs: functions that one node of the cluster runs, under a lock in the store.

`registry.py` checks the arguments of `once`, and has the jobs in which this node takes
part. For each of them, `runner.py` waits until the job is due, takes its lock, runs it,
and saves its progress. It counts the attempts, and logs a run that starts, fails, or is
missed, delayed or given up.

`progress.py` has the next due time and the pauses after a failure, and `rows.py` the
stored format. `timetable.py` handles and logs a changed schedule, and a clock that went
back. `time_limit.py` ends a long run, or logs that it is stuck. `repairs.py` has the
states that `jobs` shows, and runs or resets a job. The defaults of `once` are in
`node/lock_and_job_methods.py`.
"""

from clusterkit.locks.jobs.registry import Job

__all__ = ["Job"]
