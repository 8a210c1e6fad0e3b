"""The simulator: clusters on a simulated network and disk, in virtual time.

`simulated` turns an async function into a test that runs once for each seed. `simulate`
runs it once. The same seed always gives the same run. `MemoryNetwork` and `MemoryDisk`
are the network and the disk of a simulation; tests can also use them alone. `on_trio`
is for tests with real sockets.

Modules:
    `decorators.py` has `simulated` and its number of seeds, and `seeds.py` the variable
    that overrides them. `runner.py` runs one seed. It has the time limit, the start of
    the wall clock, the default delays of network and disk, and the trace, whose last
    lines a failure shows. `sim.py` starts, crashes and restarts nodes, and has their port
    and the timeout of `converged`. `agreement.py` compares their rings, and
    `clock_skip.py` says what `skip` waits for.

    `virtual_clock.py` schedules trio, and `trio_check.py` names the releases with which
    that works. `process_loops.py` gives each process an asyncio loop, and has the hints
    for a test that mixes up loops. `asyncio_loop.py` is that loop: it refuses sockets and
    threads, and has the grace for tasks at a stop. `asyncio_order.py` makes it
    repeatable.

    `network.py` has the faults that tests call, and the size of a stream's buffer.
    `route.py` applies delay, loss and retransmission. `host.py` repeats a connect, and
    gives each machine ports for TCP (`stream.py`, `pipe.py`) and for UDP (`udp.py`).
    `disk.py` has the faults of a disk, and `store.py` the faults and latency of the
    store; it also lists the stuck tasks of a failed test. `app_database.py` holds an
    application's tables, and bounds the wait for their lock.

    `message_tap.py` feeds `recording.py`, which says how many moments a picture has.
    After a failure, `diagram.py` draws it, and `failure.py` names its file and says how
    to repeat the run.
"""

from clusterkit.testing.decorators import on_trio as on_trio, simulated as simulated
from clusterkit.testing.disk import MemoryDisk as MemoryDisk
from clusterkit.testing.network import (
    MemoryNetwork as MemoryNetwork,
    NetworkStatistics as NetworkStatistics,
)
from clusterkit.testing.runner import Simulation as Simulation, Trace as Trace
from clusterkit.testing.sim import (
    ClusterSimulation as ClusterSimulation,
    simulate as simulate,
)
from clusterkit.testing.store import MemoryStore as MemoryStore
