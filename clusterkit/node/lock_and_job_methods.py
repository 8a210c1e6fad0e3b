"""The methods of `ClusterNode` for locks, semaphores and jobs."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.actors.grant import TIMEOUT, TTL
from clusterkit.frameworks.django_connections import in_node

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from datetime import time, timedelta, tzinfo

    from clusterkit.actors.grant import JobRun
    from clusterkit.names import Duration
    from clusterkit.node.by_need import Job, Lock, Locks
    from clusterkit.node.optional_parts import OptionalParts
    from clusterkit.runtime.runtime import Runtime


class Coordination:
    """Locks, semaphores and jobs, among all nodes that have the same store."""

    _optional: OptionalParts
    _runtime: Runtime

    def lock(
        self,
        name: str,
        *,
        ttl: Duration = TTL,
        shared: bool = False,
        reentrant: bool = False,
        timeout: Duration = TIMEOUT,
    ) -> Lock:
        """Return a lock among all nodes with this store; `async with` takes it.

            async with node.lock("report") as grant:
                await write_report(fence=grant.token)

        The node renews the lease while the block runs. If it cannot, the block is
        cancelled before the lease expires. The end of the `create_cluster` block also
        cancels the lock's block. The lock is never released before its block has ended.

        A waiter gets `StoreDown` when the store has been down for `store_timeout`, even
        with `timeout=math.inf`.

        Leases expire by the store's clock.

        An actor can hold a lock for as long as it lives. Take the lock in its `init`, keep
        it in an `AsyncExitStack`, and close the stack in its `terminate`. If the lock is
        lost, the actor crashes.

        Args:
            name: Any text of 1 to 1,024 bytes without NUL.
            ttl: Seconds of the lease: how long others wait for a holder that has died.
            shared: Whether to hold it as a reader, together with other readers.
            reentrant: Whether a task that holds the lock may enter this block, too. It
                keeps its token and ttl. Child tasks do not hold their parent's locks.
                A reader cannot become a writer.
            timeout: Most seconds to wait; `math.inf` for no limit. With 0 it asks the store
                once, and does not wait if the lock is held.

        Raises:
            ConfigError: The node has no store, or an argument is invalid.
            LockTimeout: The lock was not granted in time.
            LockHeld: This task holds it already, and may not enter again.
            LockLost: The lease was over before the end of the block.
            StoreDown: The store did not answer during the wait, or the node has ended.
            StoreFull: The store's disk is full.

        Guarantees:
            A writer's lease overlaps no other, unless the store's clock jumps or the store
            loses commits. Nodes are served in the order in which they ask, one task of each
            node at a time, so readers do not starve writers. A process that was paused can
            still act after its lease has expired; a resource can refuse such late requests
            by checking `Grant.token`.

        Cancellation:
            Leaves the queue, or releases the lock.
        """
        locks = self._optional.locks
        return locks.lock(name, ttl, timeout, shared=shared, reentrant=reentrant)

    def semaphore(
        self,
        name: str,
        *,
        size: int,
        previous_size: int | None = None,
        ttl: Duration = TTL,
        reentrant: bool = False,
        timeout: Duration = TIMEOUT,
    ) -> Lock:
        """Return a semaphore among all nodes with this store; `async with` takes a slot.

        It exists while it is in use. A task holds at most one slot. For the other
        arguments, the lease and the errors, see `lock`. In a saga, use a `Limit` instead.

        Args:
            name: As for `lock`. A lock of the same name is unrelated.
            size: Most holders at a time. It can change while nobody holds or waits.
            previous_size: The size that other nodes still use during a deploy. Each node
                then applies its own size, so the greater size is the effective limit.
            ttl: As for `lock`.
            reentrant: As for `lock`.
            timeout: As for `lock`.

        Raises:
            SizeDiffers: The semaphore is in use with neither of these sizes.
        """
        return self._optional.locks.semaphore(
            name, size, previous_size, ttl, timeout, reentrant=reentrant
        )

    def once(
        self,
        name: str,
        task: Callable[[JobRun], Awaitable[object]],
        *,
        every: str | time | float | timedelta | None = None,
        zone: str | tzinfo | None = None,
        ttl: Duration = TTL,
        attempts: int = 3,
        time_limit: Duration | None = None,
    ) -> Job:
        """Run a job on one of the nodes that call this, each time that it is due.

            node.once("nightly-mail", send_mail, every="02:00")
            await node.once("add-column", migrate).wait()

        The store's clock says when the job is due. A new job first runs at its next due time.
        After missed due times it runs only once, for the latest of them; see
        `JobRun.missed`. A shutdown gives a run most of `drain_timeout`, and then cancels
        it. If you change the schedule, the new schedule applies from this call on. An
        offline node begins no runs.

        **An actor's method** that is marked `@call` or `@cast` runs from the actor's mailbox,
        so it may change the actor. If it raises, the attempt fails and the actor goes on. The
        wait in the mailbox counts towards `time_limit`. While a handler or `init` of that actor
        awaits `Job.wait`, the method runs at once. The node begins no runs while the actor is
        paused. Each run delays an entity's idle stop, as a call does. An unmarked method, one
        with `concurrent=True`, and any method of a durable entity run concurrently with the
        handlers.

        **After the method's instance has ended,** the job keeps running on that old object, until
        another call of `once` with the same name replaces it. So call `once` in `init`, and
        `Job.cancel` in `terminate`. A marked method of an ended instance begins a scheduled run
        up to 1 s late, so that a live instance on another node goes first.

        **An entity with a state** that is not durable would lose the changes of such a run. So
        its marked method takes no run once the instance has ended, and can have a schedule
        only if the entity's key is in `always=[...]`.

        **Failures.** If the node of a run crashes, another node begins the run again after up
        to `ttl`, with the same `JobRun.due`. A failed or interrupted run is not begun again
        if the next run is due already; the earlier run counts as missed.

        **Threads.** A run holds the job's lock until its threads have ended, even after a
        cancellation. That covers `run_in_executor`, and `to_thread` of asyncio, anyio and
        trio without `abandon_on_cancel`. The node's shutdown waits for these threads.
        To let such a thread notice the cancellation, call `JobRun.check` in it regularly.
        Nothing waits for a thread that you have started yourself.

        **Deploys.** While nodes with different schedules run side by side, the job is due
        at the times of both.

        **Cron lines** have five fields: minute, hour, day of the month, month and day of
        the week. They work as in Debian's cron: if neither field for the day begins with
        `*`, a day needs to match only one of them. `L` is the last day of the month, and
        `tue#2` its second Tuesday. There are also `@hourly`, `@daily`, `@weekly`,
        `@monthly` and `@yearly`. A line that is never due is refused.

        **Summer time.** If the clocks skip from 02:00 to 03:00, `"02:30"` is due at 03:30,
        and `"30 2 * * *"` at 03:00. If that hour repeats, both are due at the first 02:30.
        A line whose minute or hour begins with `*` is not due in a skipped hour, and is due
        in both repeated hours.

        Args:
            name: Identifies the job in the store; text as for `lock`.
            task: An async function that takes a `JobRun`. It runs under a lock.
            every: A time of day, as "02:00" or "02:00:30". Or a cron line, as
                "0 8 * * mon" or "@monthly". Or an interval in seconds or as a timedelta,
                counted from 1970, so that 3600 is each full hour. None runs the job
                now, unless it has ever succeeded.
            zone: The zone of a time of day or a cron line, as a name such as
                "Europe/Berlin" or a `tzinfo`, also of pytz; by default UTC.
            ttl: As for `lock`.
            attempts: How often a run may begin before it is given up. An interrupted run
                begins again. If `task` has raised, the run begins again after 10 s, and
                that pause doubles up to 10 minutes. A job without `every` that was given up
                starts anew at the next `once`. An attempt that a shutdown or `Job.cancel`
                ends does not count, unless `attempts` is 1.
            time_limit: Seconds after which an attempt is cancelled, and has failed. Without
                a time limit, the node logs `job_stuck` if a run waits at one place in its
                code for `Config.stuck_after`; `math.inf` turns that warning off. With a
                limit, the warning comes only if the run ignores its cancellation.

        Raises:
            ConfigError: The node has no store, has this job already, or an argument is
                invalid.
            NodeDown: The node shuts down.
            TypeError: The task needs the mailbox of an actor that does not run here.

        Guarantees:
            A run whose success was saved is never repeated, unless the store's clock
            goes back by more than a minute. The manual's page "Only one at a time"
            covers the other runs.
        """
        return in_node(self._runtime, self._optional.jobs.start)(
            name, task, every, zone, ttl, attempts, time_limit
        )


def locks_of(node: Coordination) -> Locks:
    """Return the locks of a node."""
    return node._optional.locks  # noqa: SLF001 - for the fronts
