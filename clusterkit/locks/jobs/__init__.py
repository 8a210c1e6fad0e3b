"""Jobs: functions that one node of the cluster runs, under a lock in the store.

`registry` has the jobs in which this node takes part. For each of them, a `runner` waits
until the job is due, takes its lock, runs it, and saves its `progress`.
"""

from clusterkit.locks.jobs.registry import Job

__all__ = ["Job"]
