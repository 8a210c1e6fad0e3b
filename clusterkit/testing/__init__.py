"""The simulator: clusters on a simulated network and disk, in virtual time.

`simulated` turns an async function into a test that runs once for each seed. `simulate`
runs it once. The same seed always gives the same run. `MemoryNetwork` and `MemoryDisk`
are the network and the disk of a simulation; tests can also use them alone. `on_trio`
is for tests with real sockets. These tests run on trio; `clusterkit.testing.aio` has the
same for asyncio.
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
