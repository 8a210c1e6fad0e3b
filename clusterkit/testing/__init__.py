"""The simulator: clusters on a simulated network and disk, in virtual time.

`simulated` turns an async function into a test that runs once for each seed. `simulate`
runs it once. The same seed always gives the same run. `MemoryNetwork` and `MemoryDisk`
are the network and the disk of a simulation; tests can also use them alone. `on_trio`
is for tests with real sockets.

Modules:
    `decorators.py` has `simulated` and its number of seeds, and `seeds.py` the variable
    that overrides them. `runner.py` runs one seed, with the default delays and time
    limit. `sim.py` starts, crashes and restarts nodes. `agreement.py` compares their
    rings, and `clock_skip.py` is `skip`.

    `virtual_clock.py` schedules trio, as far as `trio_check.py` finds it possible.
    `process_loops.py` gives each process an asyncio loop (`asyncio_loop.py`), and
    `asyncio_order.py` makes that repeatable.

    `network.py` has the faults that tests call, and `route.py` applies delay and loss.
    `host.py` gives each machine ports for TCP (`stream.py`, `pipe.py`) and for UDP
    (`udp.py`). `disk.py` and `store.py` have their own faults. `app_database.py` holds an
    application's tables.

    `message_tap.py` feeds the recording (`recording.py`) of the last messages. After a
    failure, `diagram.py` draws it, and `failure.py` says how to repeat the run.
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
