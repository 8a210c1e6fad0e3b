"""`PoolActivation`: the queue of the calls for one kind of workers on one host."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, cast as typed

from clusterkit.entities.pools.pinned import PinnedActivation
from clusterkit.entities.pools.sharing import Sharing
from clusterkit.errors import Moved
from clusterkit.runtime.process.dispatch import is_wanted
from clusterkit.runtime.process.overload import shedding
from clusterkit.wire import messages as m

if TYPE_CHECKING:
    from clusterkit.actors.worker import Worker
    from clusterkit.entities.host import EntityHost
    from clusterkit.entities.kind import HostedKind
    from clusterkit.entities.pools.worker_activation import WorkerActivation
    from clusterkit.errors import CallError
    from clusterkit.runtime.process.mailbox import Item


async def keep_pool(host: EntityHost, kind: HostedKind) -> None:
    """Start the pool of a kind whenever this node becomes its host, until cancelled.

    A call that comes earlier starts the pool, too.
    """
    runtime, name = host.runtime, f"{kind.name}/"
    await host.discovery.complete.wait()  # `init` may need the node's actors
    while True:
        is_host = runtime.router.pool_host(kind.name) == runtime.name
        if isinstance(pool := kind.activations.get(name), PoolActivation):
            pool.sharing.ask_again()
        elif is_host and runtime.ending is None:
            host.add(kind, name)
        kind.pool_watchers.unpark_all()
        await runtime.router.changed()


class PoolActivation(PinnedActivation):
    """Starts the workers, and hands the calls in its mailbox to those that wait.

    A busy worker takes its next call by itself, so the pool's task takes no part in that.

    Attributes:
        size: How many workers it shall have.
        sharing: Exchanges calls with the other hosts.
    """

    __slots__ = ("_free", "sharing", "size")

    def __init__(self, host: EntityHost, kind: HostedKind, name: str) -> None:
        super().__init__(host, kind, name)
        self.size = typed("type[Worker]", kind.cls)._clusterkit_per_host  # noqa: SLF001
        self.sharing = Sharing(self)
        # The workers that have found no call. A timer may have woken some of them since.
        self._free: dict[WorkerActivation, None] = {}
        for worker in self.workers():  # if this node has only briefly been no host
            worker.pool = self
            self._free[worker] = None

    def workers(self) -> list[WorkerActivation]:
        """Return the workers on this host, whether they run or not."""
        others = [one for one in self.kind.activations.values() if one is not self]
        return typed("list[WorkerActivation]", others)

    def answerers(self) -> list[WorkerActivation]:
        """Return the workers. A call in the queue waits for none of them in particular."""
        return self.workers()

    @property
    def needs_workers(self) -> bool:
        """Whether workers shall start. In a shutdown, they start only for a waiting call."""
        is_needed = self.runtime.ending is None or bool(self.mailbox.queue)
        return is_needed and self.belongs_here

    def has_running_worker(self) -> bool:
        """Return whether a worker is past its `init`, and has not begun to stop."""
        return any(worker.state == "running" for worker in self.workers())

    def note_worker(self) -> None:
        """Note that a worker has started, or has failed to start."""
        if self.state != "gone" and self.has_running_worker():
            self.kind.awaits_worker = False
            self.kind.pool_watchers.unpark_all()
        self.sharing.note_worker()

    def start_error(self) -> CallError | None:
        """Return the error of a worker's latest start, if that has failed for all workers."""
        errors = [worker.start_error for worker in self.workers()]
        return errors[0] if errors and None not in errors else None

    def vacancies(self) -> int:
        """Return how many more calls could begin at once."""
        free = sum(worker.is_free for worker in self._free)
        return max(free - len(self.mailbox.queue), 0)

    def note_free(self, worker: WorkerActivation) -> None:
        """Note that a worker has found no call, and waits."""
        self._free[worker] = None
        self.sharing.note_vacancy()

    def next_call(self) -> Item | None:
        """Remove and return the oldest call whose caller still waits."""
        mailbox = self.mailbox
        while mailbox.queue:
            record, origin, size, deadline = item = mailbox.queue.popleft()
            mailbox.bytes -= size
            if mailbox.waited_for:
                self.note_progress()
                self.release_senders()
            if record[m.KIND] not in m.ASKS:
                why = "a worker takes only calls"
                self.drop_cast(record[m.EVENT], origin.name, why)
            elif is_wanted(self, record, origin, deadline) and not (
                mailbox.overload
                and shedding.sheds(mailbox, self, record, origin, deadline)
            ):
                return item
        return None

    def recheck_drain(self) -> None:
        """Let the stopping workers check again whether a call is still open."""
        if self.runtime.ending is not None:
            for worker in self.workers():
                worker.recheck_drain()

    async def _acquire_or_hand_over(self) -> bool:
        """Hand out calls while this node is a host; then send the rest to the other hosts."""
        self.state, mailbox, free = "resting", self.mailbox, self._free
        self.note_worker()  # one may be left of the pool before this one
        while self.belongs_here:
            if len(self.kind.activations) <= self.size and self.needs_workers:
                self._start_workers()
            while mailbox.queue and free:
                worker, _ = free.popitem()
                if worker.is_free:
                    worker.take_call()
            if mailbox.queue:
                self.sharing.note_backlog()
            await self.wait(inf)
        self._refuse_all(Moved(self.destination()) if self.is_foreign() else Moved())
        self.sharing.close()
        self.kind.awaits_worker = True
        return False

    def _start_workers(self) -> None:
        for number in range(1, self.size + 1):
            if (name := f"{self.name}{number}") not in self.kind.activations:
                self.host.add(self.kind, name)
