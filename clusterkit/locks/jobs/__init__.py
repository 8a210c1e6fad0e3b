"""Jobs: functions that one node of the cluster runs, under a lock in the store.

Each node that takes part sleeps until the job is due, takes its lock, and reads its
progress again. An attempt is saved before it begins. So it counts even if it kills the
node, and a runner that has been replaced can no longer save its outcome.
"""

from clusterkit.locks.jobs.registry import Job

__all__ = ["Job"]
