"""Discovery: how a node finds others, by beacons, DNS, lists or files.

`create_cluster(..., discover=...)` takes one of these sources, or several. A program
can add its own: any object with the `run` method of `Source`.

Modules:
    `source.py` has that interface. The sources, each with its defaults and warnings, are
    `beacons.py` on a LAN, `dns.py` for a host name, `dns_srv.py` for SRV records,
    `seed_file.py` for a file, and `master_list.py` for a web server. `http.py` requests
    that list: it limits the time and the answer's size, and decides on redirects, proxies
    and CAs.

    `address_list.py` parses the entries of all lists, bounds their number, and reads more
    often after a start. It logs the hosts that `allowlist.py` refuses. `wire/beacon.py`
    has the format of beacons, and `cluster/joining/` dials what is found.
"""

from clusterkit.discovery.beacons import Beacons as Beacons
from clusterkit.discovery.dns import Dns as Dns
from clusterkit.discovery.dns_srv import DnsSrv as DnsSrv
from clusterkit.discovery.master_list import MasterList as MasterList
from clusterkit.discovery.seed_file import SeedFile as SeedFile
from clusterkit.discovery.source import (
    Found as Found,
    Source as Source,
    Surroundings as Surroundings,
)
