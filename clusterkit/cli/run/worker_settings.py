"""The settings in which the workers of `cluster-cli run --workers` differ.

The first worker is the node that would run without the option. So seeds, clients, probes
and the state file stay valid when a machine gets more workers.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import ConfigError
from clusterkit.names import Address, check_name
from clusterkit.settings.precedence import require_name
from clusterkit.settings.values import dns_addresses

if TYPE_CHECKING:
    from clusterkit.settings.values import Settings

MAX_PORT: Final = 65535


def worker_options(settings: Settings) -> list[dict[str, Any]]:
    """Return the options of `run` that each worker has of its own.

    Raises:
        ConfigError: There is no name, or not enough room for the names or the ports.
    """
    count = settings["workers"] or 1
    options = [_options(settings, index, count) for index in range(count)]
    port, http = settings["port"], port_of(settings["http"] or ":0")
    if port and http and abs(port - http) < count:
        raise ConfigError(
            f"{count} workers need the ports {port} to {port + count - 1}, and for HTTP "
            f"{http} to {http + count - 1}; move --port and --http at least {count} apart"
        )
    return options


def port_range_hint(workers: int | None) -> str:
    """Return the end of an error about a port, which the user may never have named."""
    if workers is None or workers == 1:
        return ""
    return f"; {workers} workers need {workers} free ports in a row"


def with_port(bind: str, port: int) -> str:
    """Return `host:port` with another port."""
    return f"{bind.rpartition(':')[0]}:{port}"


def port_of(bind: str) -> int:
    """Return the port of `host:port`."""
    return int(bind.rpartition(":")[2])


def _options(settings: Settings, index: int, count: int) -> dict[str, Any]:
    def shifted(setting: str, port: int) -> int:
        if port + count - 1 > MAX_PORT:
            raise ConfigError(
                f"{settings.setting(setting).origin}: {count} workers need "
                f"as many ports from {port} on, but the last is {MAX_PORT}; choose a "
                "lower one"
            )
        return port and port + index

    # A dot, since machines are often called `web` and `web-2`.
    suffix = f".{index + 1}" if index else ""
    options = {
        "name": check_name(require_name(settings) + suffix, "worker name"),
        "port": shifted("port", settings["port"]),
        # Each machine has a first worker, but perhaps no other.
        "dns": [str(address) for address in dns_addresses(settings)],
    }
    if (http := settings["http"]) is not None:
        options["http"] = with_port(http, shifted("http", port_of(http)))
    if (advertise := settings["advertise"]) is not None:
        host, port = Address.parse(advertise, default_port=0)
        if port:
            options["advertise"] = str(Address(host, shifted("advertise", port)))
    if settings["state"] is not None and suffix:
        options["state"] = _beside(Path(settings["state"]), suffix)
    return options


def _beside(state: Path, suffix: str) -> str:
    """Return the path of another state file; a link leads to the volume for all."""
    if state.is_symlink():
        state = state.parent / state.readlink()
    return str(state.parent / f"{state.stem}{suffix}{state.suffix}")
